package status

import (
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

func TestAnAbsentMemberIsToBeStartedOrRemoved(t *testing.T) {
	s := &wire.Cluster{
		Leader:   "n1",
		Problems: []string{"n3 is refused: it is too old"},
		Nodes: []wire.Node{
			{Name: "n1", Version: "0.3.0", Healthy: true, Leader: true},
			{Name: "n2", Version: "0.3.0"},
			{Name: "n3", Version: "0.3.0"},
		},
	}
	var out strings.Builder
	if err := Print(&out, s); err != nil {
		t.Fatal(err)
	}
	got := out.String()
	if strings.Count(got, "HINT") != 1 || !strings.Contains(got, "If it is stopped, start it") || !strings.Contains(got, "cluster remove n2") || strings.Contains(got, "older") {
		t.Errorf("want one hint, about n2, in:\n%s", got)
	}
}
