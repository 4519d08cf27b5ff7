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
	"fencepost/cluster/storage"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

const (
	// handOverCheckEvery is how often a node checks whether the rule wants it to hand over.
	handOverCheckEvery = 250 * time.Millisecond
	// An attempt to hand over may pause proposals, so the pause after it doubles from yieldRetry
	// to yieldRetryMax. That still lets an unreachable leader go within ten seconds (P8).
	yieldRetry, yieldRetryMax = time.Second, 8 * time.Second
)

// ErrNotEligible says that leadership cannot be handed to a node now: it has no vote,
// or does not work. Nothing has changed.
var ErrNotEligible = errors.New("the node cannot lead now")

// Transfer hands leadership to the member with this name; "": to the healthy voter
// that is furthest. It is called on the leader, and returns the name of the node that
// leads then. If it is this one already, nothing is done. ErrOutcomeUnknown: it may
// have been handed over, or may be yet; ErrUnknownMember, ErrNotEligible, and all that
// a read fails with: nothing was done.
func (n *Node) Transfer(ctx context.Context, to string) (leader string, err error) {
	return n.members.Transfer(ctx, to)
}

func (ms *membership) Transfer(ctx context.Context, to string) (leader string, err error) {
	done, err := ms.lockMembership(ctx) // excludes changes of members; done unlocks
	if err != nil {
		return "", err
	}
	defer done()
	var node *fsmpb.Node
	if _, err := ms.read(ctx, func(s *fsm.State) { node, _ = s.Node(to) }); err != nil {
		return "", err
	}
	mb := ms.life.member.Load()
	id, self := node.GetId(), ms.identity.get()
	switch {
	case to == "":
		if err := ms.transfers.handOverToAny(ctx, mb); err != nil {
			return "", err
		}
		return ms.leaderName(), nil
	case id == "":
		return "", ErrUnknownMember
	case id == self.ID:
		return self.Name, nil
	}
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

// transfers hands leadership over.
type transfers struct {
	cfg      *Config
	identity *identity
	life     *lifecycle
	lead     *leadership
	roster   *roster
	rule     *eligibility
	atRaft   func() int64 // proposals that Raft has not answered
}

// yieldWhenDue hands leadership over whenever the rule says so. If nobody can take it, this node leads on.
func (tr *transfers) yieldWhenDue(ctx context.Context, mb *member) {
	tried := map[string]int{}
	for backoff := yieldRetry; await.Sleep(ctx, handOverCheckEvery); {
		why := tr.rule.whyGiveWay(ctx, mb)
		switch {
		case why == "":
			backoff = yieldRetry
			clear(tried)
		case mb.raft.State() != raft.Leader: // the pause stays, or unfit nodes would pass leadership round quickly
		case tr.yield(ctx, mb, why, tried):
			await.Sleep(ctx, backoff)
			backoff = min(2*backoff, yieldRetryMax)
		default:
			await.Sleep(ctx, yieldRetry)
		}
	}
}

// yield asks one successor, if there is any. Only a leader that will soon fail anyway risks one of unknown health.
func (tr *transfers) yield(ctx context.Context, mb *member, why string, tried map[string]int) (asked bool) {
	term := mb.raft.CurrentTerm()
	to, ok := tr.successor(ctx, mb, tried)
	if !ok || !to.Healthy && tr.rule.verdict().runningOut == "" {
		return false
	}
	tried[to.ID]++
	tr.cfg.Logger.Warn("this node gives leadership away", "why", why)
	tr.rule.abstain(term, why)
	if err := tr.stepDownFor(ctx, mb, to); err != nil {
		tr.cfg.Logger.Warn("the other node has not taken over", "name", to.Name, "error", err)
	}
	return true
}

// handOverToAny makes the healthy voter that is furthest the leader.
func (tr *transfers) handOverToAny(ctx context.Context, mb *member) error {
	self := tr.identity.get().ID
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

// successor chooses the voter to hand leadership to. It prefers those that say they are healthy,
// then those that were tried less often, then those that acknowledge entries quickly, then the one
// that has applied most. It never chooses one that should not lead.
//
// If none is healthy, it takes one that does not answer, but gets heartbeats: a leader whose own
// certificate has expired may be unable to ask anybody. It takes the next one in the order of the
// configuration. So leadership goes round until it reaches a node that is fit.
func (tr *transfers) successor(ctx context.Context, mb *member, tried map[string]int) (to Member, ok bool) {
	list := tr.roster.Members(ctx)
	servers, self := mb.configuration().Servers, tr.identity.get().ID
	position := func(id string) int {
		return slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id })
	}
	stepsAfterSelf := func(m Member) int { return (position(m.ID) - position(self) + len(servers)) % len(servers) }
	list = slices.DeleteFunc(list, func(m Member) bool {
		return !m.Voter || m.Unfit || m.ID == self || position(m.ID) < 0 || !mb.healthy(m.ID)
	})
	if len(list) == 0 {
		return Member{}, false
	}
	rank := map[bool]int{true: 0, false: 1}
	quick := func(m Member) bool {
		took, _ := mb.transport.AppendTime(raft.ServerID(m.ID))
		return took < storage.SlowFlush
	}
	return slices.MinFunc(list, func(a, b Member) int {
		return cmp.Or(cmp.Compare(rank[a.Healthy], rank[b.Healthy]), cmp.Compare(tried[a.ID], tried[b.ID]),
			cmp.Compare(rank[quick(a)], rank[quick(b)]), cmp.Compare(b.AppliedIndex, a.AppliedIndex), cmp.Compare(stepsAfterSelf(a), stepsAfterSelf(b)))
	}), true
}

// handOverTo makes another voter the leader, and returns when this node knows the new one.
func (tr *transfers) handOverTo(ctx context.Context, mb *member, to Member) error {
	if err := tr.stepDownFor(ctx, mb, to); err != nil {
		return err
	}
	// Allow extra time for this node's disk, which must first store its queued entries and its vote: twelve times the
	// duration of its latest flush.
	ownDiskTime := 2 * voteFlushes * mb.store.Flushes().Latest
	if !await.Until(ctx, 4*tr.cfg.Election+ownDiskTime, func() bool { return mb.raft.State() != raft.Leader && tr.life.knowsLeader() }) {
		return fmt.Errorf("%w: leadership was given up, and nobody is known to have it", ErrOutcomeUnknown)
	}
	return nil
}

// stepDownFor brings another voter up to date and has it start an election. Proposals pause only
// once that voter has shown that it takes entries, and for two election timeouts at most.
//
// It replaces Raft's LeadershipTransfer, which refuses all proposals while it waits for a stalled
// follower, and can go on refusing them until the process ends (hashicorp/raft#696).
func (tr *transfers) stepDownFor(ctx context.Context, mb *member, to Member) error {
	if tr.life.closed.Err() != nil {
		return ErrShuttingDown
	}
	term, last := mb.raft.CurrentTerm(), mb.raft.LastIndex()
	// Matched is the last index that the successor has acknowledged in this term.
	successorHas := func(index uint64) bool { return mb.transport.Matched(raft.ServerID(to.ID), term) >= index }
	ready := await.Until(ctx, tr.cfg.Election, func() bool { return successorHas(last) || !mb.leads(term) })
	if ready {
		defer tr.lead.leaving.Add(-1)
		if tr.lead.leaving.Add(1) > 1 {
			return ErrNoLeader // another transfer came first
		}
		// Give the proposals in flight time to finish, so that they get a definite answer. Go on even if they
		// don't finish: this node's own slow disk is no reason to stay the leader.
		await.Until(ctx, tr.cfg.Election, func() bool { return tr.atRaft() == 0 && successorHas(mb.raft.LastIndex()) || !mb.leads(term) })
		ready = successorHas(mb.raft.LastIndex())
	}
	switch {
	case !mb.leads(term):
		return ErrNoLeader
	case !ready:
		return fmt.Errorf("%w: %s did not catch up with the log within %s", ErrNotEligible, to.Name, tr.cfg.Election)
	}
	return tr.callElection(ctx, mb, term, to)
}

// callElection tells a voter to start an election at once, and waits until that ends this term.
func (tr *transfers) callElection(ctx context.Context, mb *member, term uint64, to Member) error {
	tr.cfg.Logger.Info("handing leadership over", "to", to.Name)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends by the transport's timeout, which is too long to pause proposals for
		request := &raft.TimeoutNowRequest{RPCHeader: mb.rpcHeader(tr.identity.get().ID)}
		if mb.transport.TimeoutNow(raft.ServerID(to.ID), raft.ServerAddress(to.RaftAddr), request, new(raft.TimeoutNowResponse)) != nil {
			cancel()
		}
	}()
	if !await.Until(ctx, tr.cfg.Election, func() bool { return !mb.leads(term) }) {
		return fmt.Errorf("%w: %s was told to take over, and has not done so yet", ErrOutcomeUnknown, to.Name)
	}
	return nil
}

// handOverBeforeStop is called when a leader is closed. It hands leadership to a follower that has caught up, so
// that a planned stop costs milliseconds instead of a failover. It gives up after four election timeouts.
func (tr *transfers) handOverBeforeStop(mb *member) {
	ctx, cancel := context.WithTimeout(context.Background(), 4*tr.cfg.Election)
	defer cancel()
	if len(mb.configuration().Servers) == 1 { // nobody can take over, so only wait for what is in flight
		await.Until(ctx, 4*tr.cfg.Election, func() bool { return tr.atRaft() == 0 })
		return
	}
	tried := map[string]int{}
	for mb.raft.State() == raft.Leader {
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

// leaderName is the name of the node that leads, as far as this one knows.
func (ms *membership) leaderName() string {
	return ms.machine.Member(ms.report.Status().LeaderID).GetName()
}
