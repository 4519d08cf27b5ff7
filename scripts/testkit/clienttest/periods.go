package clienttest

import (
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
)

// errOnceJob is how an attempt fails on purpose.
var errOnceJob = errors.New("the job failed")

// A Machine starts the daily job with its clock at now. If it is due, it calls job with the
// period. It returns the job's error, or its own.
type Machine func(machine int, now time.Time, job func(period string) error) error

// FirePeriods fires three machines with clocks 5 s apart at 200 midnights. On some days the first
// attempt fails, or one machine is alone. The leader is killed as they start, or during an attempt.
func FirePeriods(t *testing.T, c *nodes.TestCluster, kills int, start Machine) {
	const days = 200
	c.AwaitHealthy()
	random := rand.New(rand.NewPCG(30, 2))
	killed, failed := 0, 0
	for day := range days {
		midnight := time.Date(2026, 1, 1+day, 0, 0, 0, 0, time.UTC)
		machines, fails := random.Perm(3), random.IntN(5) == 0
		var leader *nodes.Node
		if day%(days/kills) == 1 && killed < kills {
			leader, fails = c.Leader(), killed%3 == 2
		} else if !fails && random.IntN(3) == 0 {
			machines = machines[:1]
		}

		attempts, results := make(chan string), make(chan error)
		var all sync.WaitGroup
		for _, m := range machines {
			all.Go(func() {
				err := start(m, midnight.Add(time.Duration(m-1)*5*time.Second), func(period string) error {
					attempts <- period
					return <-results
				})
				if err != nil && !errors.Is(err, errOnceJob) {
					t.Errorf("day %d, machine %d: %v", day, m, err)
				}
			})
		}
		go func() { all.Wait(); close(attempts) }()
		if leader != nil && killed%3 == 0 {
			c.Kill(leader)
		}
		succeeded := 0
		for period := range attempts {
			if want := midnight.Format(time.RFC3339); period != want {
				t.Errorf("day %d ran for %s, want %s", day, period, want)
			}
			if leader != nil && leader.Running() {
				c.Kill(leader)
			}
			if fails {
				fails = false
				failed++
				results <- errOnceJob
				continue
			}
			succeeded++
			results <- nil
		}
		if succeeded != 1 || t.Failed() {
			t.Fatalf("day %d has %d successful runs", day, succeeded)
		}
		if leader != nil {
			killed++
			c.Launch(leader)
			c.AwaitReady(leader)
		}
	}
	if killed != kills || failed == 0 {
		t.Errorf("%d leaders were killed, want %d; %d attempts failed", killed, kills, failed)
	}
}
