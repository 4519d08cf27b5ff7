package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
)

// This file detects nodes whose member list (their Raft configuration) differs from the leader's, and keeps them
// from taking over leadership.
//
// A node that has ever run version 0.4.0 or older can have the leader's log, and yet an outdated member list,
// from a snapshot that arrived late. Such a node counts majorities wrongly. As leader, it would remove the
// members that it doesn't know.
//
// Lists also differ briefly while a change of members is replicated. So a difference counts only if it is still there
// after the follower has caught up. Such a confirmed difference is called a finding. Findings are kept in
// a listFindings, which the leadership rule reads. The checks are methods of roster, the part of a node
// that lists the members and their health.

// otherMembersProblem is what the status and the log say about a node with a finding.
const otherMembersProblem = "it has caught up, but its member list differs from the leader's, which can split the cluster. " +
	"Stop it, empty its data directory and start it again, before you restart the leader. If several nodes differ, or members are missing, first read docs/operations/runbook.md#member-lists-differ"

// A memberList is Raft's configuration as one node has it.
type memberList struct {
	ids       []string          // sorted
	voters    []string          // sorted
	addresses map[string]string // Raft addresses by id
}

// ownMemberList returns the member list of this node.
func ownMemberList(m *lifecycle.Member) memberList {
	list := memberList{addresses: map[string]string{}}
	for _, s := range m.Configuration().Servers {
		list.ids = append(list.ids, string(s.ID))
		list.addresses[string(s.ID)] = string(s.Address)
		if s.Suffrage == raft.Voter {
			list.voters = append(list.voters, string(s.ID))
		}
	}
	slices.Sort(list.ids)
	slices.Sort(list.voters)
	return list
}

// differs reports whether two lists differ.
func (l memberList) differs(other memberList) bool {
	return !slices.Equal(l.ids, other.ids) || !slices.Equal(l.voters, other.voters) || !maps.Equal(l.addresses, other.addresses)
}

// memberListIn returns the member list in a node's answer.
func memberListIn(answer PeerStatus) memberList {
	return memberList{ids: answer.Members, voters: answer.Voters, addresses: answer.RaftAddrs}
}

// listFindings records the nodes whose member list was found to differ from the leader's.
type listFindings struct {
	mu   sync.Mutex            // guards byID
	byID map[string]memberList // for each such node, this node's own list at the time of the finding
}

// set records a finding for the node with this id. own is this node's current list. Findings from before a change
// of that list are dropped.
func (f *listFindings) set(id string, own memberList) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byID == nil {
		f.byID = map[string]memberList{}
	}
	maps.DeleteFunc(f.byID, func(_ string, ownAtFinding memberList) bool { return ownAtFinding.differs(own) })
	f.byID[id] = own
}

func (f *listFindings) clear(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byID, id)
}

// has reports whether there is a finding for the node with this id. own is this node's current list. A finding lapses
// once that list changes, because the entry for a change of members carries the whole new list, and so repairs every
// node's.
func (f *listFindings) has(id string, own memberList) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	ownAtFinding, found := f.byID[id]
	return found && !ownAtFinding.differs(own)
}

// followerListMayDiffer compares this leader's member list with that of the follower at url, which has just given
// answer. It reports whether the lists may differ. It records a finding only if the same difference remains after
// the follower has received all entries that the leader has now.
func (ro *roster) followerListMayDiffer(ctx context.Context, mb *lifecycle.Member, url string, answer PeerStatus) (mayDiffer bool) {
	if answer.Voters == nil { // it does not run Raft yet, or is too old to say
		return true
	}
	term := mb.Raft.CurrentTerm()
	own := ownMemberList(mb)
	last := mb.Raft.LastIndex()
	theirs := memberListIn(answer)
	if !theirs.differs(own) {
		ro.differingLists.clear(answer.ID)
		return false
	}
	hasWholeLog := func() bool { return mb.Transport.Matched(raft.ServerID(answer.ID), term) >= last }
	// If the follower has been lagging, or does not get all entries within an election timeout, the difference stays
	// unconfirmed.
	if !mb.Transport.IsUpToDate(answer.ID, 3*ro.cfg.Heartbeat) || !await.Until(ctx, ro.cfg.Election, hasWholeLog) {
		return true
	}
	again, err := ro.peers.ask(ctx, url)
	if err != nil || again.ID != answer.ID {
		return true
	}
	theirsAgain := memberListIn(again)
	// Record a finding only if neither list, nor the leader, has changed between the two answers.
	if theirsAgain.differs(own) && !theirsAgain.differs(theirs) && !ownMemberList(mb).differs(own) && mb.Leads(term) {
		ro.differingLists.set(answer.ID, own)
	}
	return theirsAgain.differs(ownMemberList(mb))
}

// markDifferingLists marks each member that has a finding as unhealthy and unfit to lead, even if it does not answer
// now. It does nothing unless this node leads.
func (ro *roster) markDifferingLists(mb *lifecycle.Member, members []Member) {
	if mb.Raft.State() != raft.Leader {
		return
	}
	own := ownMemberList(mb)
	for i := range members {
		if m := &members[i]; ro.differingLists.has(m.ID, own) {
			m.Healthy = false
			m.Unfit = true
			m.Problem = otherMembersProblem
		}
	}
}

// checkOwnMemberList compares this node's member list with its leader's, and returns once they are equal. If they still
// differ after this node has caught up, it records a finding against itself. The node then refuses to take
// over, even from a leader that can't ask for its list, such as one whose certificate has expired.
func (ro *roster) checkOwnMemberList(ctx context.Context, mb *lifecycle.Member) {
	self := ro.identity.Get().ID
	// Check immediately, and then with pauses that grow by 50 ms up to a second.
	for pause := time.Duration(0); await.Sleep(ctx, pause); pause = min(pause+50*time.Millisecond, lifecycle.MemberCheckEvery) {
		status := ro.report.Status()
		if status.IsLeader {
			ro.differingLists.clear(self)
			continue
		}
		own := ownMemberList(mb)
		leaderList, ok := ro.leadersList(ctx, status)
		if !ok {
			continue
		}
		if !own.differs(leaderList) {
			ro.differingLists.clear(self)
			return
		}
		if ro.differingLists.has(self, own) || !ro.catchUp(ctx) {
			continue
		}
		again, ok := ro.leadersList(ctx, status)
		// Record a finding only if neither list, nor the term, has changed while this node caught up.
		if ok && !again.differs(leaderList) && !ownMemberList(mb).differs(own) && mb.Raft.CurrentTerm() == status.Term {
			ro.differingLists.set(self, own)
			ro.cfg.Logger.Error("this node needs a repair: "+otherMembersProblem, "voters", own.voters)
		}
	}
}

// leadersList asks the leader for its member list. ok is false if the leader does not tell it.
func (ro *roster) leadersList(ctx context.Context, status Status) (list memberList, ok bool) {
	if status.LeaderURL == "" {
		return list, false
	}
	answer, err := ro.peers.ask(ctx, status.LeaderURL)
	if err != nil || answer.ID != status.LeaderID || answer.Voters == nil {
		return list, false
	}
	return memberListIn(answer), true
}

// catchUp waits until this follower has all entries that the leader has now, and returns false on a timeout. Some
// of those entries may not be committed yet, so it waits for everything that is committed one heartbeat timeout
// from now.
func (ro *roster) catchUp(ctx context.Context) bool {
	later := time.Now().Add(ro.cfg.Heartbeat)
	// currentAt is when this node last had everything that the leader had committed. maxWatchLag serves as the
	// timeout: it is longer than an ordinary failover.
	return await.Until(ctx, ro.cfg.maxWatchLag(), func() bool { return ro.report.currentAt().After(later) })
}
