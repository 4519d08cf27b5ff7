package leadrule

import (
	"testing"
	"time"
)

// justFailed is a candidate that has led in term 5. Another node has begun term 6.
func justFailed() electionFacts {
	return electionFacts{
		failed: failure{term: 5, why: "it failed"}, sinceFailed: time.Second,
		isCandidate: true, currentTerm: 6, appliedTerm: 5, candidacyTerm: 5,
	}
}

// The rows are those of the table in docs/internals/architecture.md.
func TestP8_WhoMayLead(t *testing.T) {
	type does struct{ handsOver, stands, takesOver bool }
	for name, tt := range map[string]struct {
		facts leadFacts
		want  does
	}{
		"is healthy":                       {leadFacts{}, does{stands: true, takesOver: true}},
		"has just failed as leader":        {leadFacts{election: justFailed()}, does{takesOver: true}},
		"can't append":                     {leadFacts{appendFails: "x"}, does{stands: true}},
		"has a full disk":                  {leadFacts{diskFull: "x"}, does{handsOver: true, stands: true}},
		"has a full disk and log":          {leadFacts{diskFull: "x", logFull: true}, does{handsOver: true}},
		"has an expiring certificate":      {leadFacts{certificateExpires: "x"}, does{handsOver: true, stands: true}},
		"has a refused address":            {leadFacts{addressRefused: "x"}, does{handsOver: true, stands: true}},
		"has an unreached API":             {leadFacts{apiUnreached: "x"}, does{handsOver: true, stands: true}},
		"is reached at neither port":       {leadFacts{apiUnreached: "x", raftUnreached: "x"}, does{handsOver: true, stands: true}},
		"has an unreached Raft address":    {leadFacts{raftUnreached: "x"}, does{stands: true}},
		"has a much slower disk":           {leadFacts{muchSlower: true}, does{handsOver: true, stands: true, takesOver: true}},
		"is unreached, but needed":         {leadFacts{apiUnreached: "x", raftUnreached: "x", voteNeeded: true}, does{stands: true}},
		"has another member list":          {leadFacts{otherMemberList: "x"}, does{stands: true}},
		"is a copy (the transport's part)": {leadFacts{isCopy: "x"}, does{stands: true}},
	} {
		v := tt.facts.decide()
		got := does{handsOver: v.whyHandOver != "", stands: v.WhyNotStand == "", takesOver: v.WhyNotTakeOver == ""}
		if got != tt.want {
			t.Errorf("a node that %s: got %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestP8_WhenAnAbstentionEnds(t *testing.T) {
	for name, tt := range map[string]struct {
		change   func(*electionFacts)
		abstains bool
	}{
		"the others begin terms":    {func(*electionFacts) {}, true},
		"it has not failed":         {func(f *electionFacts) { f.failed, f.appliedTerm = failure{}, 0 }, false},
		"it follows a leader":       {func(f *electionFacts) { f.isCandidate = false }, false},
		"a successor has committed": {func(f *electionFacts) { f.appliedTerm = 6 }, false},
		"a minute has passed":       {func(f *electionFacts) { f.sinceFailed = maxAbstention + 1 }, false},
		"the others are idle":       {func(f *electionFacts) { f.idle = true }, false},
		"it can't see their terms":  {func(f *electionFacts) { f.idle, f.unreached = true, true }, true},
		"no term has begun yet":     {func(f *electionFacts) { f.currentTerm = 5 }, true},
		"it has begun this term":    {func(f *electionFacts) { f.candidacyTerm = 6 }, false},
		"another has begun since":   {func(f *electionFacts) { f.candidacyTerm, f.currentTerm = 6, 7 }, true},
	} {
		f := justFailed()
		tt.change(&f)
		if got := f.abstentionProblem(); (got != "") != tt.abstains {
			t.Errorf("%s: got %q, want an abstention: %t", name, got, tt.abstains)
		}
	}
}
