package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The lease that keeps old watermarks is named, and nothing is said where there is none.
func TestStatusNamesTheLeaseThatKeepsWatermarks(t *testing.T) {
	s := wire.Cluster{ClusterID: "c", Leader: "n1", Nodes: []wire.Node{{Name: "n1", Role: wire.RoleVoter, Leader: true, Healthy: true}}}
	n := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/cluster": func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(&s)
	}})
	if _, out, _ := command(t, "", "cluster", "status", "--endpoints", n.URL); strings.Contains(out, "watermark") {
		t.Errorf("nothing is to be said, and it says:\n%s", out)
	}
	s.FloorLease = &wire.FloorLease{Name: "jobs/old", Token: 41, Watermarks: 1200}
	if _, out, _ := command(t, "", "cluster", "status", "--endpoints", n.URL); !strings.Contains(out, `lease "jobs/old", held since token 41, keeps 1200 watermarks`) {
		t.Errorf("got:\n%s", out)
	}
}

// Once every node says that it is ready, the status has them all.
func TestStatusOfReadyNodesListsThemAll(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3) // which waits until all are ready
	code, out, errs := command(t, "", "cluster", "status", "--endpoints", c.Endpoints())
	if code != exitDone || !strings.Contains(out, "of 3 voters") {
		t.Errorf("exit %d: %s%s", code, out, errs)
	}
}

// A node that was restarted without the others has applied nothing, so it has no records of
// the members. The status says NO QUORUM all the same, and a script learns it by the exit code.
func TestStatusAfterARestartWithoutAQuorum(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	c.AwaitHealthy()
	for _, n := range c.Nodes {
		c.Kill(n)
	}
	alone := c.Nodes[1]
	c.Launch(alone)
	poll.Eventually(t, "it answers", func() bool { return alone.Do("GET", "/v1/cluster", "").Status == 200 })
	out, code := cli.RunAt(t, []*nodes.Node{alone}, "cluster", "status")
	if code != exitUnavailable || !strings.HasPrefix(out, "NO QUORUM: 0 of 3 voters are ready, 1 answer") || !strings.Contains(out, alone.Name+" ") {
		t.Errorf("exit %d:\n%s", code, out)
	}
	if out, code = cli.RunAt(t, []*nodes.Node{alone}, "cluster", "status", "-o", "json"); code != exitUnavailable || !strings.HasPrefix(out, "{") {
		t.Errorf("as JSON: exit %d:\n%s", code, out)
	}
}
