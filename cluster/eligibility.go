package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/election"
	"fencepost/internal/noroom"
	"fencepost/internal/peers"
)

const (
	// handOverFlush is the flush time from which a leader hands over. Commits bypass its disk, but a
	// change of the members or a full queue holds them up for several flushes (P7).
	handOverFlush = 500 * time.Millisecond
	// slowerFactor is how many times faster a successor must be, so leadership can't go round in a circle.
	slowerFactor = 4
	// voteFlushes must fit into the election timeout, or the hand-over would cost more than it saves.
	voteFlushes = 6
	// provenElections is for how many election timeouts a winner must lead, or else it has failed.
	provenElections = 25
	// maxAbstention lets a node stand again although others keep beginning terms in vain.
	maxAbstention = time.Minute
)

// eligibility is the rule for who may lead: see the table in docs/internals/architecture.md.
// Its answers are reasons for the log and the status; "": there is none.
type eligibility struct {
	cfg       *Config
	identity  *identity
	life      *lifecycle
	addresses *addresses
	copies    *copyGuard
	monitor   *peers.Monitor

	otherLists  listFindings
	appendError atomic.Pointer[error]   // of the last append; nil: none
	appliedTerm atomic.Uint64           // of the last command
	ownTerm     atomic.Uint64           // the last one that this node has begun
	failed      atomic.Pointer[failure] // set before Raft starts
	slowerSince time.Time               // only the loop that hands over uses it
}

// A failure is the last term that this node has won and then given up or lost; 0: none.
type failure struct {
	term    uint64
	at      time.Time
	why     string
	atLeast time.Duration // for how long it abstains although the others seem unable to win
}

// abstain has this node let the others go first after a term. It would often win again: its log
// is the longest, its followers still refuse other candidates, and its disk may be quicker.
func (e *eligibility) abstain(term uint64, why string) {
	f := &failure{term: term, at: time.Now(), why: why}
	if api, _ := e.monitor.Unreached(); api != "" { // it may not see the others' terms, so it waits longer after each win
		f.atLeast = 10 * e.cfg.Election
		if last := e.failed.Load(); last != nil && last.term != term && time.Since(last.at) < 2*maxAbstention {
			f.atLeast = max(f.atLeast, min(2*last.atLeast, maxAbstention))
		}
	}
	e.failed.Store(f)
}

// noteStepDown spares a proven leader without a known fault, which may just have been cut off for a moment.
func (e *eligibility) noteStepDown(term uint64, led time.Duration) {
	why := e.appendProblem()
	if why != "" || e.failed.Load().term != term && led < provenElections*e.cfg.Election {
		e.abstain(term, cmp.Or(why, "it lost leadership soon after it had won"))
	}
}

// markWhenProven spares a proven leader after a restart, too. ctx ends with the term.
func (e *eligibility) markWhenProven(ctx context.Context, mb *member, term uint64) {
	if !await.Sleep(ctx, provenElections*e.cfg.Election) {
		return
	}
	if err := election.MarkProven(mb.store, term); err != nil {
		e.cfg.Logger.Debug("marking the term as proven failed", "error", err)
		return
	}
	e.cfg.Logger.Debug("marked the term as proven", "term", term)
}

// whyGiveWay says why this node should hand over if it leads. One that can't commit resigns instead (watchCommits).
func (e *eligibility) whyGiveWay(mb *member) string {
	return cmp.Or(e.runningOut(), e.unreachable(), e.slower(mb))
}

// whyNotStand says why this candidate asks for no votes. It still gives its own.
func (e *eligibility) whyNotStand() string {
	mb := e.life.member.Load()
	if mb != nil && mb.store.OutOfRoom() {
		return e.runningOut()
	}
	return e.abstentionProblem(mb)
}

// abstentionProblem holds until a later leader has committed, unless the others can't do without this node.
func (e *eligibility) abstentionProblem(mb *member) string {
	f := e.failed.Load()
	if mb == nil || mb.raft.State() != raft.Candidate || f.term == 0 || e.appliedTerm.Load() > f.term {
		return ""
	}
	ownTerm := e.ownTerm.Load()
	othersIdle := mb.backoff.Idle() || ownTerm > f.term && ownTerm == mb.raft.CurrentTerm()
	if waited := time.Since(f.at); waited > maxAbstention || othersIdle && waited >= f.atLeast {
		return ""
	}
	return "it lets the others stand for election first: " + f.why
}

// whyNotTakeOver says why no leader should choose this node as its successor.
func (e *eligibility) whyNotTakeOver() string { return cmp.Or(e.problem(), e.runningOut()) }

// refusesHandOver reports whether this node must not lead even if it is chosen, because its member list differs.
func (e *eligibility) refusesHandOver() bool {
	mb := e.life.member.Load()
	return mb != nil && e.otherLists.has(e.identity.get().ID, mb.memberList())
}

// problem is the part of whyNotTakeOver that the node's Condition does not report.
func (e *eligibility) problem() string {
	if e.refusesHandOver() {
		return otherMembersProblem
	}
	if err := e.copies.Abstains(); err != nil {
		return err.Error()
	}
	api, raftPort := e.monitor.Unreached()
	return cmp.Or(e.appendProblem(), api, raftPort, e.addresses.refusal(), e.monitor.CandidacyProblem())
}

func (e *eligibility) appendProblem() string {
	if err := e.appendError.Load(); err != nil {
		return fmt.Sprintf("it cannot append to its log (%v). Check its limit of open files", *err)
	}
	return ""
}

// runningOut names a full disk or an expiring certificate. The journal and the Raft connections
// work for a while longer, so a hand-over now saves an election.
func (e *eligibility) runningOut() string {
	if full := e.life.member.Load().diskError(); full != nil {
		state, _ := noroom.Describe(full)
		return "its disk " + state
	}
	if err := e.cfg.certificateError(); err != nil {
		return err.Error()
	}
	return ""
}

// unreachable says why nobody can send this leader a request. A Raft address that nobody
// reaches is no reason to give way: as a follower, this node would get no entries.
func (e *eligibility) unreachable() string {
	api, _ := e.monitor.Unreached()
	return cmp.Or(e.addresses.refusal(), api)
}

// slower names this leader's disk if it is very slow, and a majority without it is quick.
func (e *eligibility) slower(mb *member) string {
	flushes := mb.store.Flushes()
	quick := func(id raft.ServerID) bool {
		took, known := mb.transport.AppendTime(id)
		limit := min(flushes.Latest/slowerFactor, e.cfg.Election/voteFlushes)
		return known && took <= limit && mb.transport.IsUpToDate(string(id), time.Second)
	}
	switch {
	case mb.raft.State() != raft.Leader || flushes.Latest < handOverFlush || !mb.majorityWithout(e.identity.get().ID, quick):
		e.slowerSince = time.Time{}
	case e.slowerSince.IsZero():
		e.slowerSince = time.Now()
	// When all disks recover together, this one may be the last to show it. So only a later flush counts.
	case flushes.Slow >= handOverFlush && flushes.LatestBegan.After(e.slowerSince):
		return "its disk is much slower than its followers'"
	}
	return ""
}
