package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/leadrule"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/storage"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file hands leadership over to another voter. That happens on request (Transfer), when the leadership rule
// demands it (handOverWhenDue), and when the leader stops (handOverBeforeStop). All three use stepDownFor.

const (
	// handOverCheckEvery is how often a node checks whether the rule wants it to hand over.
	handOverCheckEvery = 250 * time.Millisecond
	// An attempt to hand over may pause proposals, so the backoff between attempts doubles from handOverRetry to
	// handOverRetryMax. That maximum still lets an unreachable leader hand over within ten seconds (P8).
	handOverRetry, handOverRetryMax = time.Second, 8 * time.Second
)

// ErrNotEligible means that a node can't be given leadership now, because it has no vote or is not healthy.
// Nothing has changed.
var ErrNotEligible = errors.New("the node cannot lead now")

// Transfer hands leadership to the member with the given name. If the name is "", it chooses a healthy voter (see
// successor). It is called on the leader, and returns the name of the new leader. If the name is this node's, it
// does nothing.
//
// After ErrOutcomeUnknown, leadership may have been handed over, or may still be. After ErrUnknownMember,
// ErrNotEligible, or any error of a read, nothing has changed.
func (n *Node) Transfer(ctx context.Context, to string) (leader string, err error) {
	return n.members.Transfer(ctx, to)
}

func (ms *membership) Transfer(ctx context.Context, to string) (leader string, err error) {
	unlock, err := ms.lockMembership(ctx)
	if err != nil {
		return "", err
	}
	defer unlock()
	var node *fsmpb.Node
	if _, err := ms.read(ctx, func(s *fsm.State) { node, _ = s.Node(to) }); err != nil {
		return "", err
	}
	mb := ms.life.Member()
	id, self := node.GetId(), ms.identity.Get()
	switch {
	case to == "":
		if err := ms.transfers.handOverToAny(ctx, mb); err != nil {
			return "", err
		}
		return ms.leaderName(), nil
	case id == "": // no member record has that name
		return "", ErrUnknownMember
	case id == self.ID:
		return self.Name, nil
	}
	// Wait for up to an election timeout until the target is known to be a working voter.
	alive := ms.roster.aliveVoters(ctx, mb, func(alive map[string]Member) bool { _, ok := alive[id]; return ok })
	target, ok := alive[id]
	if !ok || target.Unfit {
		return "", fmt.Errorf("%w: %s has no vote, does not answer, or should not lead now", ErrNotEligible, to)
	}
	if err := ms.transfers.handOverTo(ctx, mb, target); err != nil {
		return "", err
	}
	if now := ms.leaderName(); now != to {
		return "", fmt.Errorf("%w: %q leads instead of %q", ErrOutcomeUnknown, now, to)
	}
	return to, nil
}

// transfers chooses a successor for this leader, and hands leadership over to it.
type transfers struct {
	cfg      *Config
	identity *lifecycle.Identity
	life     *lifecycle.Phase
	lead     *leadership
	roster   *roster
	rule     *leadrule.Rule
	atRaft   func() int64 // returns how many proposals Raft has not answered yet
}

// handOverWhenDue runs until ctx is done, and hands leadership over whenever the leadership rule says so. If no
// other node can take over, this node keeps leading.
func (tr *transfers) handOverWhenDue(ctx context.Context, mb *lifecycle.Member) {
	tried := map[string]int{} // attempts so far, by the successor's id
	for backoff := handOverRetry; await.Sleep(ctx, handOverCheckEvery); {
		why := tr.rule.WhyHandOver(ctx, mb)
		switch {
		case why == "":
			backoff = handOverRetry
			clear(tried)
		case mb.Raft.State() != raft.Leader: // keep the backoff, or unfit nodes would pass leadership round quickly
		case tr.tryHandOver(ctx, mb, why, tried):
			await.Sleep(ctx, backoff)
			backoff = min(2*backoff, handOverRetryMax)
		default:
			await.Sleep(ctx, handOverRetry)
		}
	}
}

// tryHandOver makes one attempt to hand over for the reason why, and reports whether it found a successor to ask. It
// accepts a successor of unknown health only if this leader will soon fail anyway.
func (tr *transfers) tryHandOver(ctx context.Context, mb *lifecycle.Member, why string, tried map[string]int) (asked bool) {
	term := mb.Raft.CurrentTerm()
	to, ok := tr.successor(ctx, mb, tried)
	if !ok {
		return false
	}
	if !to.Healthy && tr.rule.Verdict().WhyFailingSoon == "" {
		return false
	}
	tried[to.ID]++
	tr.cfg.Logger.Warn("this node gives leadership away", "why", why)
	tr.rule.Abstain(term, why) // so that this node does not win leadership right back
	if err := tr.stepDownFor(ctx, mb, to); err != nil {
		tr.cfg.Logger.Warn("the other node has not taken over", "name", to.Name, "error", err)
	}
	return true
}

// handOverToAny hands leadership to the best healthy voter (see successor). If that one does not catch up, it
// tries the next, each at most once.
func (tr *transfers) handOverToAny(ctx context.Context, mb *lifecycle.Member) error {
	self := tr.identity.Get().ID
	// Wait until at least one other voter is known to work.
	tr.roster.aliveVoters(ctx, mb, func(alive map[string]Member) bool {
		delete(alive, self)
		return len(alive) > 0
	})
	err := fmt.Errorf("%w: no other voter is up and fit to lead", ErrNotEligible)
	for tried := map[string]int{}; errors.Is(err, ErrNotEligible); {
		to, ok := tr.successor(ctx, mb, tried)
		if !ok || !to.Healthy || tried[to.ID] > 0 {
			break
		}
		tried[to.ID]++
		err = tr.handOverTo(ctx, mb, to)
	}
	return err
}

// successor chooses the voter to hand leadership to, and never one that is unfit to lead. tried counts the
// earlier attempts by id. It prefers, in this order, voters that report being healthy, that were tried less
// often, that acknowledge entries quickly, and that have applied the most.
//
// If none is known to be healthy, it chooses one that answers heartbeats, even though its API does not answer: a
// leader whose own certificate has expired may be unable to ask anybody. Ties go to the next voter after this
// node in Raft's configuration, so that leadership goes round until it reaches a fit node.
func (tr *transfers) successor(ctx context.Context, mb *lifecycle.Member, tried map[string]int) (to Member, ok bool) {
	list := tr.roster.Members(ctx)
	servers, self := mb.Configuration().Servers, tr.identity.Get().ID
	position := func(id string) int {
		return slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id })
	}
	stepsAfterSelf := func(m Member) int { return (position(m.ID) - position(self) + len(servers)) % len(servers) }
	// Keep the other voters that are fit to lead, are in Raft's configuration, and answer heartbeats.
	list = slices.DeleteFunc(list, func(m Member) bool {
		return !m.Voter || m.Unfit || m.ID == self || position(m.ID) < 0 || !mb.AnswersHeartbeats(m.ID)
	})
	if len(list) == 0 {
		return Member{}, false
	}
	quick := func(m Member) bool {
		took, _ := mb.Transport.AppendTime(raft.ServerID(m.ID))
		return took < storage.SlowFlush
	}
	return slices.MinFunc(list, func(a, b Member) int {
		return cmp.Or(
			trueFirst(a.Healthy, b.Healthy),
			cmp.Compare(tried[a.ID], tried[b.ID]),
			trueFirst(quick(a), quick(b)),
			cmp.Compare(b.AppliedIndex, a.AppliedIndex),
			cmp.Compare(stepsAfterSelf(a), stepsAfterSelf(b)),
		)
	}), true
}

// trueFirst is a comparison function that sorts true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// handOverTo hands leadership to a voter, and waits until this node knows the new leader.
func (tr *transfers) handOverTo(ctx context.Context, mb *lifecycle.Member, to Member) error {
	if err := tr.stepDownFor(ctx, mb, to); err != nil {
		return err
	}
	// Allow extra time for this node's disk, which must first store its queued entries and its vote.
	ownDiskTime := 2 * leadrule.VoteFlushes * mb.Store.Flushes().Latest
	if !await.Until(ctx, 4*tr.cfg.Election+ownDiskTime, func() bool { return mb.Raft.State() != raft.Leader && tr.life.KnowsLeader() }) {
		return fmt.Errorf("%w: leadership was given up, and nobody is known to have it", ErrOutcomeUnknown)
	}
	return nil
}

// stepDownFor waits until the successor, to, has this leader's whole log, and then tells it to start an election. It
// first lets the successor catch up while proposals continue. Only then does it refuse new proposals, for at most two
// election timeouts.
//
// It replaces Raft's LeadershipTransfer, which refuses all proposals while it waits for a stalled follower, and
// can go on refusing them until the process exits (hashicorp/raft#696).
func (tr *transfers) stepDownFor(ctx context.Context, mb *lifecycle.Member, to Member) error {
	if tr.life.Closed.Err() != nil {
		return ErrShuttingDown
	}
	term, last := mb.Raft.CurrentTerm(), mb.Raft.LastIndex()
	// Matched is the last index that the successor has acknowledged in this term.
	successorHas := func(index uint64) bool { return mb.Transport.Matched(raft.ServerID(to.ID), term) >= index }
	ready := await.Until(ctx, tr.cfg.Election, func() bool { return successorHas(last) || !mb.Leads(term) })
	if ready {
		defer tr.lead.steppingDown.Add(-1)
		if tr.lead.steppingDown.Add(1) > 1 {
			return ErrNoLeader // another hand-over, or a resignation, is already in progress
		}
		// Give the proposals in flight time to finish, so that they get a definite answer. Go on even if they
		// don't finish: this node's own slow disk is no reason to stay the leader.
		await.Until(ctx, tr.cfg.Election, func() bool { return tr.atRaft() == 0 && successorHas(mb.Raft.LastIndex()) || !mb.Leads(term) })
		ready = successorHas(mb.Raft.LastIndex())
	}
	switch {
	case !mb.Leads(term):
		return ErrNoLeader
	case !ready:
		return fmt.Errorf("%w: %s did not catch up with the log within %s", ErrNotEligible, to.Name, tr.cfg.Election)
	}
	return tr.callElection(ctx, mb, term, to)
}

// callElection tells a voter to start an election immediately, and waits until this node no longer leads in term.
func (tr *transfers) callElection(ctx context.Context, mb *lifecycle.Member, term uint64, to Member) error {
	tr.cfg.Logger.Info("handing leadership over", "to", to.Name)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // TimeoutNow may block until the transport's timeout, which is too long to pause proposals for
		request := &raft.TimeoutNowRequest{RPCHeader: mb.RPCHeader(tr.identity.Get().ID)}
		if mb.Transport.TimeoutNow(raft.ServerID(to.ID), raft.ServerAddress(to.RaftAddr), request, new(raft.TimeoutNowResponse)) != nil {
			cancel()
		}
	}()
	if !await.Until(ctx, tr.cfg.Election, func() bool { return !mb.Leads(term) }) {
		return fmt.Errorf("%w: %s was told to take over, and has not done so yet", ErrOutcomeUnknown, to.Name)
	}
	return nil
}

// handOverBeforeStop is called when a leader is closed. It hands leadership to a follower that has caught up, so
// that a planned stop costs milliseconds instead of a failover. It gives up after four election timeouts.
func (tr *transfers) handOverBeforeStop(mb *lifecycle.Member) {
	ctx, cancel := context.WithTimeout(context.Background(), 4*tr.cfg.Election)
	defer cancel()
	if len(mb.Configuration().Servers) == 1 { // nobody can take over, so only wait for what is in flight
		await.Until(ctx, 4*tr.cfg.Election, func() bool { return tr.atRaft() == 0 })
		return
	}
	tried := map[string]int{}
	for mb.Raft.State() == raft.Leader {
		askCtx, cancelAsk := context.WithTimeout(ctx, tr.cfg.Election) // successor also asks nodes that are down
		to, ok := tr.successor(askCtx, mb, tried)
		cancelAsk()
		if ok {
			tried[to.ID]++
			if tr.stepDownFor(ctx, mb, to) == nil {
				return
			}
		}
		if !await.Sleep(ctx, leaderRetry) {
			tr.cfg.Logger.Warn("no other node took over leadership before this one stopped")
			return
		}
	}
}

// leaderName returns the name of the leader, as far as this node knows it, or "".
func (ms *membership) leaderName() string {
	return ms.machine.Member(ms.report.Status().LeaderID).GetName()
}
