package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/election"
	"fencepost/cluster/storage"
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

// eligibility gathers the facts for the rule in leadrule.go, and remembers this node's last failure.
type eligibility struct {
	cfg       *Config
	identity  *identity
	life      *lifecycle
	addresses *addresses
	copies    *copyGuard
	monitor   *peers.Monitor

	differingLists listFindings            // nodes whose member list differs from the leader's
	appendError    atomic.Pointer[error]   // of the last append; nil: none
	appliedTerm    atomic.Uint64           // of the last command
	ownTerm        atomic.Uint64           // the last one that this node has begun
	deposedIn      atomic.Uint64           // the last term in which a follower has answered with a later one
	unreached      atomic.Bool             // at its last failure, and by any candidate since
	failed         atomic.Pointer[failure] // set before Raft starts
	slowerSince    time.Time               // only the loop that hands over uses it
}

// A failure is the last term that this node has won and then given up or lost; 0: none.
type failure struct {
	term uint64
	at   time.Time
	why  string
}

// abstain has this node let the others go first after a term. It would often win again: its log
// is the longest, its followers still refuse other candidates, and its disk may be quicker.
func (e *eligibility) abstain(term uint64, why string) {
	api, raftPort := e.monitor.Unreached()
	e.unreached.Store(api != "" && raftPort != "")
	e.failed.Store(&failure{term: term, at: time.Now(), why: why})
}

// noteStepDown spares a proven leader without a known fault, which may just have been cut off for a moment.
// It also spares one that a rival's later term has deposed, or a sick rival would get every turn.
func (e *eligibility) noteStepDown(term uint64, led time.Duration) {
	spared := led >= provenElections*e.cfg.Election || e.deposedIn.Load() == term
	why := e.appendProblem()
	if why != "" || e.failed.Load().term != term && !spared {
		e.abstain(term, cmp.Or(why, "it lost leadership soon after it had won"))
	}
}

// noteRestart has this node abstain if it was a candidate or an unproven leader, since it may be in a crash loop.
func (e *eligibility) noteRestart(store *storage.Store, address []byte) {
	term := election.LastCandidacy(store, address)
	if election.Lasted(store, term, provenElections*e.cfg.Election) {
		term = 0
	}
	e.abstain(term, "it was a candidate, or had led only briefly, before its restart")
}

// verdict applies the rule to this node now. For giveWay, it lacks some facts: use whyGiveWay.
func (e *eligibility) verdict() verdict { return e.facts().decide() }

// whyGiveWay says why this node should hand over if it leads. Only the loop that hands over calls it.
func (e *eligibility) whyGiveWay(ctx context.Context, mb *member) string {
	f := e.facts()
	f.muchSlower = e.isMuchSlower(mb)
	if f.apiUnreached != "" && f.raftUnreached != "" {
		f.voteNeeded = !e.followersHaveMajority(ctx, mb)
	}
	return f.decide().giveWay
}

// followersHaveMajority reports whether the followers could elect a leader without this one. It asks
// them, because a voter that is down looks from here like one whose link to this node is dead.
func (e *eligibility) followersHaveMajority(ctx context.Context, mb *member) bool {
	self := e.identity.get().ID
	healthy := func(id raft.ServerID) bool { return mb.healthy(string(id)) }
	guess := mb.majorityWithout(self, healthy) // for followers of an older version
	for _, s := range mb.configuration().Servers {
		if s.Suffrage != raft.Voter || string(s.ID) == self || !healthy(s.ID) {
			continue
		}
		follower, err := e.copies.probe(ctx, mb, s.ID, s.Address)
		if err != nil || follower.HasMajority == nil || follower.Copy {
			continue
		}
		if *follower.HasMajority {
			return true
		}
		guess = false
	}
	return guess
}

func (e *eligibility) facts() leadFacts {
	mb := e.life.member.Load()
	f := leadFacts{
		appendFails:     e.appendProblem(),
		otherMemberList: e.refusesHandOver(),
		addressRefused:  e.addresses.refusal(),
	}
	f.apiUnreached, f.raftUnreached = e.monitor.Unreached()
	if full := mb.diskError(); full != nil {
		state, _ := noroom.Describe(full)
		f.diskFull = "its disk " + state
	}
	if err := e.cfg.certificateError(); err != nil {
		f.certificateExpires = err.Error()
	}
	if err := e.copies.Abstains(); err != nil {
		f.isCopy = err.Error()
	}
	if mb != nil {
		f.logFull = mb.store.OutOfRoom()
		f.election = e.electionFacts(mb)
	}
	return f
}

func (e *eligibility) electionFacts(mb *member) electionFacts {
	failed := *e.failed.Load()
	return electionFacts{
		failed:      failed,
		sinceFailed: time.Since(failed.at),
		isCandidate: mb.raft.State() == raft.Candidate,
		currentTerm: mb.raft.CurrentTerm(),
		appliedTerm: e.appliedTerm.Load(),
		ownTerm:     e.ownTerm.Load(),
		idle:        mb.backoff.Idle(),
		unreached:   e.unreached.Load(),
	}
}

// refusesHandOver reports whether this node must not lead even if it is chosen, because its member list differs.
func (e *eligibility) refusesHandOver() bool {
	mb := e.life.member.Load()
	return mb != nil && e.differingLists.has(e.identity.get().ID, mb.memberList())
}

func (e *eligibility) appendProblem() string {
	if err := e.appendError.Load(); err != nil {
		return fmt.Sprintf("it cannot append to its log (%v). Check its limit of open files", *err)
	}
	return ""
}

// isMuchSlower reports whether this leader's disk is very slow, and a majority without it is quick.
func (e *eligibility) isMuchSlower(mb *member) bool {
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
		return true
	}
	return false
}
