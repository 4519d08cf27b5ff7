package main

import (
	"net/http"
	"sync/atomic"
	"testing"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// Clients poll the members. If each poll probed the other nodes, one dead node would hold up all of them.
func TestClientsListTheMembersWithoutProbes(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 3)
	c.awaitMembers()
	status := func(header ...string) (listed, probed int) {
		for _, n := range c.do(c.nodes[0], "GET", "/v1/cluster?consistency=stale", "", header...).list("nodes") {
			listed++
			if n["name"] != c.nodes[0].name && n["healthy"] == true {
				probed++
			}
		}
		return listed, probed
	}
	poll.Eventually(t, "a full status has probed both peers", func() bool { _, probed := status(); return probed == 2 })
	if listed, probed := status(wire.HeaderPrefer, wire.PreferMinimal); listed != 3 || probed != 0 {
		t.Errorf("got %d members, %d of them probed; want 3 and 0", listed, probed)
	}

	var prefer atomic.Value
	n := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/cluster": func(_ http.ResponseWriter, r *http.Request) {
		prefer.Store(r.Header.Get(wire.HeaderPrefer))
	}})
	cl, err := client.New([]string{n.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	poll.Eventually(t, "the client asks for the members", func() bool {
		cl.Get(t.Context(), "k") // only a client in use does
		return prefer.Load() != nil
	})
	if got := prefer.Load(); got != wire.PreferMinimal {
		t.Errorf("the client prefers %q", got)
	}
}
