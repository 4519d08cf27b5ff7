package cluster

import (
	"fmt"
	"testing"
	"time"
)

// The leader tells how many more voters may fail, and each node how full it is.
func TestGauges(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		waitFor := func(spare float64) {
			t.Helper()
			for end := time.Now().Add(time.Minute); gauge(t, l.Node, "fencepost_spare_voters") != spare; time.Sleep(10 * time.Millisecond) {
				if time.Now().After(end) {
					t.Fatalf("%v more may fail, want %v", gauge(t, l.Node, "fencepost_spare_voters"), spare)
				}
			}
		}
		waitFor(1)
		away := s.followers(l)[0]
		away.crash()
		waitFor(0)
		away.restart()
		waitFor(1)

		l.setLimits(func(c *Config) { c.MaxLeases = 4 })
		for i := range 3 {
			l.mustAcquire(fmt.Sprint(i), time.Hour)
		}
		for limit, want := range map[string]float64{"max-leases": 0.75, "max-waiters": 0} {
			if got := gauge(t, l.Node, "fencepost_limit_used_ratio", limit); got != want {
				t.Errorf("%v of %s is used, want %v", got, limit, want)
			}
		}
	})
}
