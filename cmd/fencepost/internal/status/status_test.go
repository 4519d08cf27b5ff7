package status

import (
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

// Right after a recovery nobody is recorded yet, and right after a restore others'
// indexes are from before it.
func TestStatusAfterRecoveryAndRestore(t *testing.T) {
	if got, quorum := Health(&wire.Cluster{}); !strings.HasPrefix(got, "STARTING") || quorum {
		t.Errorf("without nodes: %s, quorum %v", got, quorum)
	}
	if got := entriesBehind(1 << 30); got != "far" {
		t.Errorf("got %q", got)
	}
	if got := entriesBehind(7); got != "7 entries" {
		t.Errorf("got %q", got)
	}
}

// A node with an old file of permissions still lets old tokens in, so the status says which it is.
func TestStatusNamesNodesWithOtherPermissions(t *testing.T) {
	s := &wire.Cluster{Nodes: []wire.Node{
		{Name: "n1", Healthy: true, Permissions: "a"}, {Name: "n2", Leader: true, Healthy: true, Permissions: "b"},
		{Name: "n3", Healthy: true, Permissions: "b"}, {Name: "down"},
	}}
	if got := otherPermissions(s); got != "n1" {
		t.Errorf("got %q, want n1", got)
	}
}

// Whoever looks for a survivor must not be told that the node that answers is down.
func TestStatusWithoutAQuorum(t *testing.T) {
	alone := wire.Node{Name: "n3", Role: wire.RoleVoter, AppliedIndex: 7}
	s := &wire.Cluster{Index: 7, Nodes: []wire.Node{{Name: "n1", Role: wire.RoleVoter}, {Name: "n2", Role: wire.RoleVoter}, alone}}
	if got, quorum := Health(s); !strings.HasPrefix(got, "NO QUORUM: 0 of 3 voters are ready, 1 answer") || quorum {
		t.Errorf("got %q, quorum %v", got, quorum)
	}
	if a, b := nodeState(s, alone), nodeState(s, s.Nodes[0]); a != "NOT READY" || b != "DOWN" {
		t.Errorf("the one that answers is %q, and the one that does not %q", a, b)
	}
}

func TestStatusPromisesNoElectionIfThereAreProblems(t *testing.T) {
	node := wire.Node{Role: wire.RoleVoter, AppliedIndex: 7}
	for problem, want := range map[string]string{"": "an election takes", "n2 is walled in": "elect none\nPROBLEM: n2 is walled in.\n"} {
		s := &wire.Cluster{Nodes: []wire.Node{node, node, node}}
		if problem != "" {
			s.Problems = []string{problem}
		}
		var got strings.Builder
		if err := Print(&got, s); err != nil || !strings.Contains(got.String(), want) {
			t.Errorf("got %q, %v, want %q", got.String(), err, want)
		}
	}
}

func TestALeaderThatWaitsForItsClockCountsAsAnswering(t *testing.T) {
	s := &wire.Cluster{
		Leader:   "n1",
		Nodes:    []wire.Node{{Name: "n1", Role: wire.RoleVoter, Leader: true}},
		Limits:   []wire.Limit{{Node: "n1", Name: "max-leases", Max: 10}},
		Problems: []string{"n1, n2: its clock shows 1970-01-01 00:00 UTC"},
	}
	if got, _ := Health(s); !strings.HasSuffix(got, "1 answer") || len(absentHints(s)) > 0 {
		t.Errorf("got %q, and the hints %q", got, absentHints(s))
	}
}
