package leadrule

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/copies"
	"fencepost/cluster/internal/election"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/cluster/storage"
	"fencepost/internal/noroom"
	"fencepost/internal/peers"
)

const (
	// A leader hands over because of its slow disk only if a flush takes at least handOverFlush. Commits don't wait
	// for the leader's disk, but a change of members or a full write queue still delays them by several flushes (P7).
	handOverFlush = 500 * time.Millisecond
	// slowerFactor is how many times faster a successor's disk must be, so that leadership can't go round in a
	// circle.
	slowerFactor = 4
	// VoteFlushes is how many of a successor's flushes must fit into the election timeout. Otherwise the
	// hand-over would cost more than it saves.
	VoteFlushes = 6
	// provenElections is how many election timeouts a new leader must last to count as proven. If it loses
	// leadership sooner, it counts as having failed.
	provenElections = 25
	// maxAbstention is how long a node abstains at most, even if other nodes keep starting elections without
	// winning.
	maxAbstention = time.Minute
)

// Rule gathers the facts for the leadership rule in decide.go, which decides whether this node should
// hand over, may stand for election, and may take over. It also remembers this node's last failure as leader.
// After such a failure the node abstains for a while: it votes, but asks for no votes.
//
// The rule takes leadFacts, and returns a Verdict. In both, a string describes a fault or a reason, and is "" if
// there is none. The hooks in rafthooks.go set appendError, candidacyTerm and deposedTerm.
type Rule struct {
	electionTimeout time.Duration
	identity        *lifecycle.Identity
	life            *lifecycle.Phase
	machine         *machine.Machine
	copies          *copies.Guard  // whether this node is a copy; also sends probes
	monitor         *peers.Monitor // whether the followers reach this node while it leads
	faults          func() Faults

	appendError   atomic.Pointer[error]   // the error of the last append to the log; nil if it succeeded
	candidacyTerm atomic.Uint64           // the last term in which this node asked for votes
	deposedTerm   atomic.Uint64           // the last term in which this node led, and a follower answered with a later term
	unreached     atomic.Bool             // no follower reached this node when it last failed, and no vote request has arrived since
	failed        atomic.Pointer[failure] // the last failure; set before Raft starts, so never nil
	slowerSince   time.Time               // since when this leader's disk has been much slower; only isMuchSlower uses it
}

// Faults are those facts for the rule that other parts of the node find. Each describes its fault for the log and the
// status, and is "" if the node does not have it.
type Faults struct {
	Certificate string // one of its certificates has expired, or is about to
	Clock       string // the cluster is new, and its wall clock is unfit for the first jump
	Address     string // the cluster refuses to record its addresses
	MemberList  string // its member list differs from the leader's
}

// New returns the rule of a node with this election timeout. It calls faults for each decision.
func New(electionTimeout time.Duration, id *lifecycle.Identity, life *lifecycle.Phase, state *machine.Machine, guard *copies.Guard, monitor *peers.Monitor, faults func() Faults) *Rule {
	return &Rule{electionTimeout: electionTimeout, identity: id, life: life, machine: state, copies: guard, monitor: monitor, faults: faults}
}

// A failure is a term that this node won, and then gave up or lost. If term is 0, there has been no failure.
type failure struct {
	term uint64
	at   time.Time
	why  string
}

// Abstain records a failure in term, so that this node lets the others stand for election first. Otherwise it would
// often win again: its log is the longest, its followers still refuse other candidates, and its disk may be quicker.
// Term 0 records that there is no failure.
func (e *Rule) Abstain(term uint64, why string) {
	api, raftPort := e.monitor.Unreached() // each is an error message, or "" if that address is not known to fail
	e.unreached.Store(api != "" && raftPort != "")
	e.failed.Store(&failure{term: term, at: time.Now(), why: why})
}

// NoteStepDown is called when this node stops leading in term, after leading for the duration led. The node
// abstains if it can't append to its log, or if it led only briefly and no failure is recorded for the term yet.
//
// A proven leader without a known fault is spared, because it may just have been cut off for a moment. A leader
// that was deposed by a rival's later term is spared too, or an unhealthy rival would get every turn.
func (e *Rule) NoteStepDown(term uint64, led time.Duration) {
	spared := led >= provenElections*e.electionTimeout || e.deposedTerm.Load() == term
	why := e.AppendProblem()
	alreadyRecorded := func() bool { return e.failed.Load().term == term }
	if appendFails := why != ""; appendFails || !alreadyRecorded() && !spared {
		e.Abstain(term, cmp.Or(why, "it lost leadership soon after it had won"))
	}
}

// NoteCandidate is called when a candidate's request for a vote arrives. So this node is not cut off from elections.
func (e *Rule) NoteCandidate() { e.unreached.Store(false) }

// NoteRestart is called at the start. It makes this node abstain if it was a candidate or an unproven leader when
// it stopped, because it may be in a crash loop. address is this node's Raft address, as stored with a vote.
func (e *Rule) NoteRestart(store *storage.Store, address []byte) {
	term := election.LastCandidacy(store, address)                       // the term of its last vote, if that was for itself; otherwise 0
	if election.Lasted(store, term, provenElections*e.electionTimeout) { // the log shows that it led for that long
		term = 0 // no failure
	}
	e.Abstain(term, "it was a candidate, or had led only briefly, before its restart")
}

// Verdict applies the rule to the facts that are known without asking other nodes. Those are not enough for
// Verdict.whyHandOver, so call the method WhyHandOver for that.
func (e *Rule) Verdict() Verdict { return e.facts().decide() }

// WhyHandOver returns why this node should hand over if it leads, or "". Only the hand-over loop of the node may
// call it, because it changes slowerSince without a lock.
func (e *Rule) WhyHandOver(ctx context.Context, mb *lifecycle.Member) string {
	f := e.facts()
	f.muchSlower = e.isMuchSlower(mb)
	// If no follower reaches either address of this leader, no successor can ask for its vote. So find out whether
	// one would need that vote.
	if f.apiUnreached != "" && f.raftUnreached != "" {
		f.voteNeeded = !e.followersHaveMajority(ctx, mb)
	}
	return f.decide().whyHandOver
}

// followersHaveMajority reports whether the followers could elect a leader without this node's vote. It asks
// them, because this leader can't tell a voter that is down from one that is only cut off from the leader.
func (e *Rule) followersHaveMajority(ctx context.Context, mb *lifecycle.Member) bool {
	self := e.identity.Get().ID
	answers := func(id raft.ServerID) bool { return mb.AnswersHeartbeats(string(id)) }
	guess := mb.MajorityWithout(self, answers) // used if no follower can say
	for _, s := range mb.Configuration().Servers {
		if s.Suffrage != raft.Voter || string(s.ID) == self || !answers(s.ID) {
			continue
		}
		hasMajority := e.copies.AskHasMajority(ctx, mb, s)
		if hasMajority == nil {
			continue
		}
		if *hasMajority {
			return true
		}
		guess = false
	}
	return guess
}

// facts returns the facts that are known without asking other nodes. It leaves out muchSlower and voteNeeded.
func (e *Rule) facts() leadFacts {
	mb := e.life.Member()
	faults := e.faults()
	f := leadFacts{
		appendFails:        e.AppendProblem(),
		otherMemberList:    faults.MemberList,
		addressRefused:     faults.Address,
		clockWrong:         faults.Clock,
		certificateExpires: faults.Certificate,
	}
	f.apiUnreached, f.raftUnreached = e.monitor.Unreached()
	if full := mb.DiskError(); full != nil {
		state, _ := noroom.Describe(full) // a phrase such as "is full"
		f.diskFull = "its disk " + state
	}
	if err := e.copies.Abstains(); err != nil {
		f.isCopy = err.Error()
	}
	if mb != nil {
		f.logFull = mb.Store.OutOfRoom() // the log's preallocated space is used up, too
		f.election = e.electionFacts(mb)
	}
	return f
}

func (e *Rule) electionFacts(mb *lifecycle.Member) electionFacts {
	failed := *e.failed.Load()
	return electionFacts{
		failed:        failed,
		sinceFailed:   time.Since(failed.at),
		isCandidate:   mb.Raft.State() == raft.Candidate,
		currentTerm:   mb.Raft.CurrentTerm(),
		appliedTerm:   e.machine.AppliedTerm.Load(),
		candidacyTerm: e.candidacyTerm.Load(),
		idle:          mb.Backoff.Idle(), // no leader and no new term for so long that nobody else seems able to win
		unreached:     e.unreached.Load(),
	}
}

// AppendProblem describes why the last append to the log failed. It returns "" if the append succeeded. It also
// returns "" if the disk is full, which is a separate fact.
func (e *Rule) AppendProblem() string {
	if err := e.appendError.Load(); err != nil {
		return fmt.Sprintf("it cannot append to its log (%v). Check its limit of open files", *err)
	}
	return ""
}

// isMuchSlower reports whether this node leads with a very slow disk, while a majority of the voters without it
// is quick. It must be called repeatedly: the first call that sees the difference only notes the time.
func (e *Rule) isMuchSlower(mb *lifecycle.Member) bool {
	flushes := mb.Store.Flushes()
	// A follower is quick if it keeps up with the log, and acknowledges entries fast enough for both slowerFactor and
	// VoteFlushes. flushes.Latest is how long this node's latest flush took.
	quick := func(id raft.ServerID) bool {
		took, known := mb.Transport.AppendTime(id)
		limit := min(flushes.Latest/slowerFactor, e.electionTimeout/VoteFlushes)
		return known && took <= limit && mb.Transport.IsUpToDate(string(id), time.Second)
	}
	switch {
	case mb.Raft.State() != raft.Leader || flushes.Latest < handOverFlush || !mb.MajorityWithout(e.identity.Get().ID, quick):
		e.slowerSince = time.Time{}
	case e.slowerSince.IsZero():
		e.slowerSince = time.Now()
	// When all disks recover together, this node's may be the last to show it. So the result is true only after
	// another slow flush, begun after the difference was first seen. flushes.Slow is the median of the recent
	// flushes, or 0 if the disk does not count as slow.
	case flushes.Slow >= handOverFlush && flushes.LatestBegan.After(e.slowerSince):
		return true
	}
	return false
}
