package cluster

import (
	"strings"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A replica that applied something else than its leader stops and says so.
func TestP14_DifferingReplicaStops(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		g := l.mustAcquire("db", time.Hour)
		var follower *simNode
		for _, n := range s.nodes {
			if n != l {
				follower = n
			}
		}
		s.sameEverywhere()
		// A bit flips in this replica's memory: the lease has another TTL there,
		// and the renewal below comes to another deadline.
		follower.machine.View(func(st *fsm.State) {
			lease, _ := st.Lease("db")
			lease.Holders[0].TTLMS += 1 << 20
		})
		if o, err := l.renew("db", g.Token); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatal(o, err)
		}
		time.Sleep(2 * digestEvery)
		follower.mu.Lock()
		why := follower.exited
		follower.mu.Unlock()
		if !strings.Contains(why, "differs from the leader's") {
			t.Fatalf("the replica that differs ended with %q", why)
		}
		if _, err := l.acquire("other", time.Second, ""); err != nil {
			t.Fatalf("the others do not go on: %v", err)
		}
	})
}
