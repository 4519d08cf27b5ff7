package cluster

import (
	"cmp"
	"time"
)

// leadFacts are what decides whether a node may lead: see the table in docs/internals/architecture.md.
// Each string describes a fault for the log and the status; "": the node does not have it.
type leadFacts struct {
	diskFull           string
	logFull            bool // the log has used up its reserve, too
	appendFails        string
	muchSlower         bool // its disk, beside a quick majority
	certificateExpires string
	addressRefused     string
	apiUnreached       string // as leader
	raftUnreached      string // as leader
	voteNeeded         bool   // as leader: a successor would need its vote, and can't ask for it
	otherMemberList    bool
	isCopy             string

	election electionFacts
}

// electionFacts decide whether a node that has failed as leader still lets the others go first.
type electionFacts struct {
	failed      failure
	sinceFailed time.Duration
	isCandidate bool
	currentTerm uint64
	appliedTerm uint64 // of the last command
	ownTerm     uint64 // the last one that this node has begun
	idle        bool   // see election.Backoff.Idle
	unreached   bool   // it gets no requests for its vote, so the others always seem idle
}

// A verdict has the reasons for what a node does; "": there is none.
//
// Two faults act elsewhere: a leader that can't commit resigns (watchCommits), and the
// transport keeps a copy out of elections.
type verdict struct {
	giveWay     string // as leader, it hands over
	notStand    string // it asks for no votes, but gives its own
	notTakeOver string // no leader chooses it as its successor

	runningOut string // it will soon fail anyway, so a successor of unknown health will do
	problem    string // the part of notTakeOver that the node's Condition does not report
	abstention string // the part of notStand that follows from a failure
}

func (f leadFacts) decide() (v verdict) {
	// The journal and the Raft connections work for a while longer, so a hand-over now saves an election.
	v.runningOut = cmp.Or(f.diskFull, f.certificateExpires)

	// An unreached Raft address is no reason to give way: as a follower, this node would get no entries.
	v.giveWay = cmp.Or(v.runningOut, f.addressRefused)
	if !f.voteNeeded {
		v.giveWay = cmp.Or(v.giveWay, f.apiUnreached)
	}
	if f.muchSlower {
		v.giveWay = cmp.Or(v.giveWay, "its disk is much slower than its followers'")
	}

	v.abstention = f.election.abstentionProblem()
	v.notStand = v.abstention
	if f.logFull {
		v.notStand = v.runningOut
	}

	v.problem = cmp.Or(f.isCopy, f.appendFails, f.apiUnreached, f.raftUnreached, f.addressRefused)
	if f.otherMemberList {
		v.problem = otherMembersProblem
	}
	v.notTakeOver = cmp.Or(v.problem, v.runningOut)
	return v
}

// abstentionProblem holds until a later leader has committed, unless the others seem unable to win.
func (f electionFacts) abstentionProblem() string {
	if !f.isCandidate || f.failed.term == 0 || f.appliedTerm > f.failed.term || f.sinceFailed > maxAbstention {
		return ""
	}
	// On slow disks it needs several terms to win, and must not wait again after each.
	standsAlready := f.ownTerm > f.failed.term && f.ownTerm == f.currentTerm
	if f.idle && !f.unreached || standsAlready {
		return ""
	}
	return "it lets the others stand for election first: " + f.failed.why
}
