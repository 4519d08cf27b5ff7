//go:build unix

package lock

import (
	"io"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client"
	"fencepost/internal/causes"
)

// sleepyLease is a lease of a minute, whose deadline a test moves as a sleep of the machine would.
type sleepyLease struct {
	causes.Link
	lost chan struct{}

	mu       sync.Mutex // guards deadline
	deadline time.Time
}

func (l *sleepyLease) Name() string          { return "job" }
func (l *sleepyLease) Token() uint64         { return 7 }
func (l *sleepyLease) TTL() time.Duration    { return time.Minute }
func (l *sleepyLease) Lost() <-chan struct{} { return l.lost }

func (l *sleepyLease) Deadline() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deadline
}

func (l *sleepyLease) Err() error {
	if time.Now().Before(l.Deadline()) {
		return nil
	}
	return &client.LostError{Name: l.Name(), Token: l.Token(), Reason: client.LostDeadline}
}

func (l *sleepyLease) leave(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deadline = time.Now().Add(d)
}

func TestAfterASleepTheJobGetsTermBeforeKill(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		left       time.Duration // on waking
		renewed    bool
		term, kill time.Duration // after waking; 0: never
	}{
		"time is left, and no renewal succeeds": {left: 14000 * ms, term: 11000 * ms, kill: 14000 * ms},
		"little is left, and none succeeds":     {left: 2000 * ms, term: 750 * ms, kill: 2000 * ms},
		"little is left, and one succeeds":      {left: 2000 * ms, renewed: true},
		"only the margin is left":               {left: -time.Second, term: 1 * ms, kill: 201 * ms},
		"another may have the lease":            {left: -time.Hour, kill: 1 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				lease := &sleepyLease{lost: make(chan struct{})}
				lease.leave(54 * time.Second)
				job := &group{exited: make(chan syscall.WaitStatus)}
				sent := make(map[syscall.Signal]time.Time)
				h := &supervisor{lease: lease, group: job, killAfter: 3 * time.Second, termLead: 3 * time.Second, messages: io.Discard}
				h.send = func(s syscall.Signal) error {
					if sent[s].IsZero() {
						sent[s] = time.Now()
					}
					return nil
				}
				var running sync.WaitGroup
				running.Go(func() { h.run() })
				synctest.Wait()

				woke := time.Now()
				lease.leave(tt.left)
				if tt.renewed {
					time.Sleep(400 * ms)
					lease.leave(54 * time.Second)
				} else {
					time.Sleep(max(tt.left, ms))
					close(lease.lost)
				}
				time.Sleep(10 * time.Second)
				job.exited <- 0
				running.Wait()
				for s, want := range map[syscall.Signal]time.Duration{syscall.SIGTERM: tt.term, syscall.SIGKILL: tt.kill} {
					if got := max(sent[s].Sub(woke), 0); (got-want).Abs() > 100*ms || (got == 0) != (want == 0) {
						t.Errorf("%q after %s, want %s", s, got, want)
					}
				}
			})
		})
	}
}

func TestASleepEndsTheTimeThatAShellsChildrenHaveAfterTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lease := &sleepyLease{lost: make(chan struct{})}
		lease.leave(54 * time.Second)
		job := &group{id: syscall.Getpgrp()} // any group that is not empty
		h := &supervisor{lease: lease, group: job, messages: io.Discard}
		h.send = func(s syscall.Signal) error {
			job.groupGone = s == syscall.SIGKILL
			return nil
		}
		h.scheduleKill(20*time.Second, "")
		woke := time.Now().Add(time.Second)
		time.AfterFunc(time.Second, func() { lease.leave(-time.Hour) })

		err := h.stopLeftovers(false)

		if late := time.Since(woke); err != nil || late < 0 || late > deadlinePoll {
			t.Errorf("the job ended %s after waking, with %v", late, err)
		}
	})
}
