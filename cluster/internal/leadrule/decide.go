// Package leadrule has the leadership rule, which says when a node should not lead although Raft would let it. The rule
// is a pure function from facts to a verdict (decide.go). A Rule gathers the facts (rule.go), and is connected to the
// Raft library (rafthooks.go). The section "Leadership" in docs/internals/architecture.md shows the rule as a table.
package leadrule

import (
	"cmp"
	"time"
)

// leadFacts are the faults of a node that decide whether it may lead. Each string describes its fault for the log
// and the status, and is "" if the node does not have that fault.
type leadFacts struct {
	diskFull           string
	logFull            bool   // the disk is full, and the log has also used up its reserved space
	appendFails        string // appending to the log fails, though the disk is not full
	muchSlower         bool   // it leads, and its disk is much slower than those of a majority
	certificateExpires string // one of its certificates has expired, or is about to
	clockWrong         string // the cluster is new, and its wall clock is unfit for the first jump
	addressRefused     string // the cluster refuses to record its addresses
	apiUnreached       string // it leads, and no follower reaches its API
	raftUnreached      string // it leads, and no follower reaches its Raft address
	voteNeeded         bool   // it leads, is unreachable at both addresses, and the others need its vote for a majority
	otherMemberList    string // its member list differs from the leader's
	isCopy             string // it runs on a copy of a member's data

	election electionFacts
}

// electionFacts decide whether a node that has failed as leader still abstains, that is, lets the others stand
// for election first.
type electionFacts struct {
	failed        failure // the term and the reason of its last failure as leader; term is 0 if there was none
	sinceFailed   time.Duration
	isCandidate   bool
	currentTerm   uint64
	appliedTerm   uint64 // the term of the last applied command
	candidacyTerm uint64 // the last term in which this node asked for votes
	idle          bool   // no other node seems able to win: for a long time, there was no leader and no new term
	unreached     bool   // vote requests don't reach this node, so it would not notice the others' elections
}

// A Verdict says what a node must do or avoid. Each field holds the reason, and is "" if it does not apply.
//
// Two cases are handled outside the rule: the node makes a leader resign that can't commit, and the transport
// keeps a copy from standing and voting.
type Verdict struct {
	whyHandOver    string // why it must hand over if it leads
	WhyNotStand    string // why it must not stand for election; it still votes
	WhyNotTakeOver string // why no leader may choose it as its successor

	WhyFailingSoon string // why it will soon fail anyway, so that even a successor of unknown health is better
	Problem        string // why it may not take over, for the status; leaves out WhyFailingSoon, which is shown separately
	Abstention     string // why it abstains after a failure as leader; one possible reason for WhyNotStand
}

// decide applies the rule. Where several faults apply, the verdict names one of them: cmp.Or returns its first
// argument that is not "".
func (f leadFacts) decide() (v Verdict) {
	// With these faults, the log and the Raft connections still work for a while. Handing over in that time
	// avoids a failover. With a wrong clock, a new cluster's leader can't serve at all.
	v.WhyFailingSoon = cmp.Or(f.diskFull, f.certificateExpires, f.clockWrong)

	// raftUnreached is left out on purpose: as a follower, this node would get no entries. An unreachable API counts
	// only if the others can elect a successor without this node's vote.
	v.whyHandOver = cmp.Or(v.WhyFailingSoon, f.addressRefused)
	if !f.voteNeeded {
		v.whyHandOver = cmp.Or(v.whyHandOver, f.apiUnreached)
	}
	if f.muchSlower {
		v.whyHandOver = cmp.Or(v.whyHandOver, "its disk is much slower than its followers'")
	}

	v.Abstention = f.election.abstentionProblem()
	v.WhyNotStand = v.Abstention
	if f.logFull {
		v.WhyNotStand = v.WhyFailingSoon // which is diskFull here
	}

	v.Problem = cmp.Or(f.otherMemberList, f.isCopy, f.appendFails, f.apiUnreached, f.raftUnreached, f.addressRefused)
	v.WhyNotTakeOver = cmp.Or(v.Problem, v.WhyFailingSoon)
	return v
}

// abstentionProblem returns why a candidate abstains, or "". After a failure as leader, it abstains until a later
// leader has committed a command, but at most for maxAbstention.
func (f electionFacts) abstentionProblem() string {
	if !f.isCandidate || f.failed.term == 0 || f.appliedTerm > f.failed.term || f.sinceFailed > maxAbstention {
		return ""
	}
	// A node that has started the current term itself keeps standing. On slow disks it needs several terms to
	// win, and must not wait again after each.
	standsAlready := f.candidacyTerm > f.failed.term && f.candidacyTerm == f.currentTerm
	nobodyElseCanWin := f.idle && !f.unreached
	if nobodyElseCanWin || standsAlready {
		return ""
	}
	return "it lets the others stand for election first: " + f.failed.why
}
