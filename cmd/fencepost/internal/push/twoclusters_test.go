package push

import (
	"slices"
	"testing"

	"fencepost/cluster"
)

// An empty cluster that has formed by mistake has the greater index, but says nothing about the real cluster's members.
func TestAnEmptyClusterDoesNotHideTheRealMembers(t *testing.T) {
	stray := &node{}
	stray.machine.strayDataDir, stray.machine.strayMemberID = "/srv/data", "n3-1"
	p := &push{nodes: []*node{
		{status: &cluster.PeerStatus{ClusterID: "real", Index: 7, Members: []string{"gone-1"}}},
		{status: &cluster.PeerStatus{ClusterID: "real", Index: 40, Members: []string{"n1-1", "n3-1"}}},
		{status: &cluster.PeerStatus{ClusterID: "empty", Index: 1 << 50, Members: []string{"n2-2"}}},
	}}
	if !p.wouldReplaceItself(stray) {
		t.Error("a member whose data is elsewhere may start empty")
	}
	if got, want := p.membersWithoutFolder(), []string{"n1", "n2", "n3"}; !slices.Equal(got, want) {
		t.Errorf("got the members %q, want %q", got, want)
	}
}
