package gocron

import (
	"context"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/integrations/trial"
	"fencepost/scripts/testkit/bubble"
)

// noAnswer is a cluster that can't be reached.
func noAnswer(string) any { return nil }

// Otherwise each scheduler would run the job when the outage is over, one after another.
func TestARunIsSkippedInAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const least = 4 * time.Second
		began := time.Now()
		if _, err := NewLocker(trial.Fake(t, noAnswer), least).Lock(t.Context(), "job"); err == nil {
			t.Error("a job got its lock from nobody")
		}
		if took := time.Since(began); took > least/2 {
			t.Errorf("the lock, which is held for %s, took %s to fail", least, took)
		}
	})
}

func TestALockIsHeldFromItsGrantOn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const least = 8 * time.Second
		var granted time.Time
		held := make(chan time.Duration, 1)
		began := time.Now()
		c := trial.Fake(t, func(call string) any {
			switch {
			case call == "acquire" && time.Since(began) > time.Second:
				granted = time.Now()
				return wire.Acquired{Name: "job", Token: 1, TTLMS: 3_600_000, ExpiresInMS: 3_600_000}
			case call == "release":
				held <- time.Since(granted)
				return wire.Released{Released: true}
			}
			return nil
		})
		locker := NewLocker(c, least)
		lock, err := locker.Lock(t.Context(), "job")
		if err != nil {
			t.Fatal(err)
		}
		if locker.Lease("job") == nil {
			t.Error("a run has no lease")
		}
		if err := lock.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if locker.Lease("job") != nil {
			t.Error("the locker remembers the lease of a run that has ended")
		}
		if d := <-held; d < least {
			t.Errorf("the lock was held for %s, want %s", d, least)
		}
	})
}

func TestJobsThatStartTogetherHearTogetherOfAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		elector := NewElector(trial.Fake(t, noAnswer), "scheduler", client.TTL(time.Minute))
		began := time.Now()
		var jobs sync.WaitGroup
		for range 10 {
			jobs.Go(func() {
				if elector.IsLeader(t.Context()) == nil {
					t.Error("a scheduler leads without a lease")
				}
			})
		}
		jobs.Wait()
		if took := time.Since(began); took > answerTime {
			t.Errorf("the last job heard after %s, want %s at most", took, answerTime)
		}
	})
}

// gocron cancels the context when it shuts down, and then waits for the jobs.
func TestAShutdownReleasesTheLock(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		released := make(chan bool, 1)
		c := trial.Fake(t, func(call string) any {
			if call == "release" {
				released <- true
				return wire.Released{Released: true}
			}
			return wire.Acquired{Name: "job", Token: 1, TTLMS: 3_600_000, ExpiresInMS: 3_600_000}
		})
		ctx, shutdown := context.WithCancel(t.Context())
		lock, err := NewLocker(c, 0).Lock(ctx, "job")
		if err != nil {
			t.Fatal(err)
		}
		shutdown()
		lock.Unlock(ctx)
		if len(released) == 0 {
			t.Error("the lease was not released")
		}
	})
}
