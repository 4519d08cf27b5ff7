package endtoend

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.WaitingMain(m) }

// connect returns a Go client of all nodes, which tries this one first.
func connect(c *nodes.TestCluster, first *nodes.Node) *client.Client {
	c.T.Helper()
	endpoints := []string{first.URL()}
	for _, n := range c.Nodes {
		if n != first {
			endpoints = append(endpoints, n.URL())
		}
	}
	cl, err := client.New(endpoints)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { cl.Close() })
	return cl
}

// wantHeld checks that the lease is held with this token, by a linearizable read.
func wantHeld(c *nodes.TestCluster, name string, token uint64) nodes.Reply {
	c.T.Helper()
	a := c.API.Do("GET", "/v1/leases/"+name, "")
	if a.Body["held"] != true || a.Number("token") != token {
		c.T.Fatalf("%s: %s, want it held with token %d", name, a, token)
	}
	return a
}

func wantValue(c *nodes.TestCluster, key, value string, version uint64) {
	c.T.Helper()
	if a := c.API.Do("GET", "/v1/kv/"+key, ""); string(a.Raw) != value || a.Header.Get("ETag") != strconv.Quote(fmt.Sprint(version)) {
		c.T.Fatalf("%s: %s, ETag %s; want %q in version %d", key, a, a.Header.Get("ETag"), value, version)
	}
}

// story is what happened to the names with this prefix until now, by the log.
func story(c *nodes.TestCluster, prefix string) (events []*client.Event) {
	c.T.Helper()
	end := c.API.Acquire("end-of-story", time.Minute)
	for e, err := range connect(c, c.Nodes[0]).Watch(c.T.Context(), client.Watch{From: 1, Patience: 20 * time.Second}) {
		if err != nil {
			c.T.Fatal(err)
		}
		if strings.HasPrefix(e.Name, prefix) || strings.HasPrefix(e.Key, prefix) {
			events = append(events, e)
		}
		if e.Index == end {
			break
		}
	}
	c.API.Release("end-of-story", end)
	return events
}

// onlyEvent checks that the story of a name has exactly one event of a kind, and
// returns it.
func onlyEvent(c *nodes.TestCluster, kind, name string) *client.Event {
	c.T.Helper()
	var found []*client.Event
	for _, e := range story(c, name) {
		if string(e.Kind) == kind {
			found = append(found, e)
		}
	}
	if len(found) != 1 {
		c.T.Fatalf("%s: %d events of kind %s, want 1", name, len(found), kind)
	}
	return found[0]
}

// awaitStatus waits until 'cluster status' exits with 0 and prints all of want.
func awaitStatus(c *nodes.TestCluster, token string, want ...string) (out string) {
	c.T.Helper()
	defer func() { c.T.Log(out) }()
	poll.Eventually(c.T, fmt.Sprintf("the status has %q", want), func() bool {
		args := []string{"cluster", "status", "--endpoints", c.Endpoints()}
		if token != "" {
			args = append(args, "--auth-token", token)
		}
		var code int
		code, out, _ = cli.Run(c.T, "", args...)
		for _, w := range want {
			if !strings.Contains(out, w) {
				return false
			}
		}
		return code == cli.ExitDone
	})
	return out
}
