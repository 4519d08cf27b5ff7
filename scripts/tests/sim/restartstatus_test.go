package sim

import (
	"slices"
	"testing"
	"time"

	"fencepost/httpapi/wire"
)

// A script that upgrades node by node stops the next one as soon as all are healthy.
func TestARestartedFollowerIsHealthyOnlyOnceItHearsALeader(t *testing.T) {
	inCalmWorld(t, Options{}, func(t *testing.T, w *world, leader *host) {
		follower := w.others(leader)[0]
		links := w.across([]*host{follower}, w.others(follower))
		follower.crash()
		for _, l := range links {
			l.dropRaft.Add(1)
		}
		time.Sleep(2 * wayBound) // a message that is on its way already must not reach the new process
		if err := follower.start(); err != nil {
			t.Fatal(err)
		}

		var seenEarly bool
		for range 30 {
			n := w.nodeInStatus(t, leader, follower)
			if n.Healthy {
				t.Fatalf("it is healthy without a word from the leader: %+v", n)
			}
			age := time.Duration(n.LastContactMS) * time.Millisecond
			seenEarly = seenEarly || age > 0 && age < w.config.Heartbeat
			time.Sleep(w.config.Heartbeat / 10)
		}
		if !seenEarly {
			t.Error("no status had its answer from just after its start")
		}

		for _, l := range links {
			l.dropRaft.Add(-1)
		}
		w.expect(5*time.Second, "all nodes are healthy", w.allServe)
	})
}

func TestAHealthyRestartShowsNoProblem(t *testing.T) {
	inCalmWorld(t, Options{}, func(t *testing.T, w *world, leader *host) {
		follower := w.others(leader)[0]
		follower.crash()
		if err := follower.start(); err != nil {
			t.Fatal(err)
		}

		w.expect(3*w.config.Heartbeat, "it is healthy", func() bool {
			if s := w.statusAt(leader); s != nil && len(s.Problems) > 0 {
				t.Errorf("got the problems %q, want none", s.Problems)
			}
			return w.nodeInStatus(t, leader, follower).Healthy
		})
	})
}

// nodeInStatus returns what the status of one host says of another.
func (w *world) nodeInStatus(t *testing.T, asked, of *host) wire.Node {
	t.Helper()
	s := w.statusAt(asked)
	if s == nil {
		t.Fatalf("%s gives no status", asked.name)
	}
	return s.Nodes[slices.IndexFunc(s.Nodes, func(n wire.Node) bool { return n.Name == of.name })]
}
