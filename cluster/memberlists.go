package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// A node that has run version 0.4.0 or older can have the leader's log, and yet an outdated member
// list, from a snapshot that arrived late. It counts majorities wrongly. As the leader, it would
// remove the members that it doesn't know.

const otherMembersProblem = "it has caught up, but its member list differs from the leader's, which can split the cluster. " +
	"Stop it, empty its data directory and start it again, before you restart the leader. If most followers differ, do that with the leader instead"

// A memberList is Raft's configuration as one node has it.
type memberList struct {
	ids       []string          // sorted
	voters    []string          // sorted; nil: unknown
	addresses map[string]string // by id; nil: unknown
}

func (m *member) memberList() memberList {
	list := memberList{addresses: map[string]string{}}
	for _, s := range m.configuration().Servers {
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

// differs compares what is known of both lists.
func (l memberList) differs(other memberList) bool {
	return !slices.Equal(l.ids, other.ids) ||
		l.voters != nil && other.voters != nil && !slices.Equal(l.voters, other.voters) ||
		l.addresses != nil && other.addresses != nil && !maps.Equal(l.addresses, other.addresses)
}

// memberListOf returns the list of the node that has given this answer at a URL.
func (p peerAPI) memberListOf(ctx context.Context, url string, answer PeerStatus) memberList {
	voters := answer.Voters
	if voters == nil && len(answer.Members) > 0 {
		voters, _ = p.Voters(ctx, url) // an older node; without an answer, they stay unknown
	}
	return memberList{slices.Sorted(slices.Values(answer.Members)), slices.Sorted(slices.Values(voters)), answer.RaftAddrs}
}

// listFindings are the nodes whose member list was last found to differ from the leader's.
type listFindings struct {
	mu   sync.Mutex            // guards byID
	byID map[string]memberList // this node's list at that time
}

func (f *listFindings) set(id string, own memberList) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byID == nil {
		f.byID = map[string]memberList{}
	}
	maps.DeleteFunc(f.byID, func(_ string, then memberList) bool { return then.differs(own) })
	f.byID[id] = own
}

func (f *listFindings) clear(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byID, id)
}

// has is false after a change of the members, whose entry gives every node the whole list.
func (f *listFindings) has(id string, own memberList) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	then, found := f.byID[id]
	return found && !then.differs(own)
}

// checkFollowersList compares this leader's list with that of a follower, which has just answered.
// A difference counts only if it outlasts the replication of all that the leader has now.
func (ro *roster) checkFollowersList(ctx context.Context, mb *member, url string, answer PeerStatus) {
	term := mb.raft.CurrentTerm()
	own := mb.memberList()
	last := mb.raft.LastIndex()
	theirs := ro.peers.memberListOf(ctx, url, answer)
	if !theirs.differs(own) {
		if theirs.voters != nil {
			ro.report.otherLists.clear(answer.ID)
		}
		return
	}
	if !await.Until(ctx, ro.cfg.Election, func() bool { return mb.transport.Matched(raft.ServerID(answer.ID), term) >= last }) {
		return
	}
	again, err := ro.peers.ask(ctx, url)
	if err != nil || again.ID != answer.ID {
		return
	}
	now := ro.peers.memberListOf(ctx, url, again)
	if now.differs(own) && !now.differs(theirs) && !mb.memberList().differs(own) && mb.leads(term) {
		ro.report.otherLists.set(answer.ID, own)
	}
}

// markOtherLists marks the followers whose list is known to differ, also if they don't answer now.
func (ro *roster) markOtherLists(mb *member, members []Member) {
	if mb.raft.State() != raft.Leader {
		return
	}
	own := mb.memberList()
	for i := range members {
		if m := &members[i]; ro.report.otherLists.has(m.ID, own) {
			m.Healthy = false
			m.Unfit = true
			m.Problem = otherMembersProblem
		}
	}
}

// checkOwnList compares this node's list with its leader's, until they are equal. A leader of an
// older version compares none, but it hands over to no follower that reports a problem.
func (ro *roster) checkOwnList(ctx context.Context, mb *member) {
	self := ro.identity.get().ID
	for pause := time.Duration(0); await.Sleep(ctx, pause); pause = min(pause+moverLook, tendEvery) {
		status := ro.report.Status()
		if status.IsLeader {
			ro.report.otherLists.clear(self)
			continue
		}
		leaders, ok := ro.leadersList(ctx, status)
		if !ok {
			continue
		}
		own := mb.memberList()
		if !own.differs(leaders) {
			ro.report.otherLists.clear(self)
			return
		}
		if ro.report.otherLists.has(self, own) || !ro.catchUp(ctx) {
			continue
		}
		again, ok := ro.leadersList(ctx, status)
		if ok && !again.differs(leaders) && !mb.memberList().differs(own) && mb.raft.CurrentTerm() == status.Term {
			ro.report.otherLists.set(self, own)
			ro.cfg.Logger.Error("this node needs a repair: "+otherMembersProblem, "voters", own.voters, "leaders_voters", leaders.voters)
		}
	}
}

func (ro *roster) leadersList(ctx context.Context, status Status) (list memberList, ok bool) {
	if status.LeaderURL == "" {
		return list, false
	}
	answer, err := ro.peers.ask(ctx, status.LeaderURL)
	if err != nil || answer.ID != status.LeaderID {
		return list, false
	}
	list = ro.peers.memberListOf(ctx, status.LeaderURL, answer)
	return list, list.voters != nil
}

// catchUp waits until this follower has all that the leader has now. That may not be committed
// yet, so it waits for all that is committed a moment later.
func (ro *roster) catchUp(ctx context.Context) bool {
	later := time.Now().Add(ro.cfg.Heartbeat)
	return await.Until(ctx, ro.cfg.maxWatchLag(), func() bool { return ro.report.currentAt().After(later) })
}
