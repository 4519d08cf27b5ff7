package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/client"
)

var errOnceJob = errors.New("the job failed")

// A onceMachine starts the daily job with its clock at now. If it is due, it calls job with the
// period. It returns the job's error, or its own.
type onceMachine func(machine int, now time.Time, job func(period string) error) error

func TestOnceInEachPeriodWhileLeadersAreKilled(t *testing.T) {
	if testing.Short() {
		t.Skip("200 periods take long")
	}
	t.Parallel()
	c := startProcesses(t, 3)
	var clients []*client.Client
	for range 3 {
		cl, err := client.New(strings.Split(c.urls(), ","), client.WithPatience(2*time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cl.Close() })
		clients = append(clients, cl)
	}
	oncePeriods(t, c, 9, func(machine int, now time.Time, job func(string) error) error {
		once := client.Once{Per: 24 * time.Hour, Now: func() time.Time { return now }}
		_, _, err := clients[machine].DoOnce(t.Context(), "daily", once, func(_ context.Context, _ *client.Lease, run client.OnceRun) error {
			return job(run.Period.Format(time.RFC3339))
		}, client.TTL(2*time.Minute))
		return err
	})
}

// oncePeriods fires three machines with clocks 5 s apart at 200 midnights. On some days the first
// attempt fails, or one machine is alone. The leader is killed as they start, or during an attempt.
func oncePeriods(t *testing.T, c *processes, kills int, start onceMachine) {
	const days = 200
	c.awaitMembers()
	random := rand.New(rand.NewPCG(30, 2))
	killed, failed := 0, 0
	for day := range days {
		midnight := time.Date(2026, 1, 1+day, 0, 0, 0, 0, time.UTC)
		machines, fails := random.Perm(3), random.IntN(5) == 0
		var leader *process
		if day%(days/kills) == 1 && killed < kills {
			leader, fails = c.leader(), killed%3 == 2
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
			c.kill(leader)
		}
		succeeded := 0
		for period := range attempts {
			if want := midnight.Format(time.RFC3339); period != want {
				t.Errorf("day %d ran for %s, want %s", day, period, want)
			}
			if leader != nil && leader.running() {
				c.kill(leader)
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
			c.start(leader)
			c.awaitReady(leader)
		}
	}
	if killed != kills || failed == 0 {
		t.Errorf("%d leaders were killed, want %d; %d attempts failed", killed, kills, failed)
	}
}
