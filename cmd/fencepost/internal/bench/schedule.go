package bench

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	warmUpShare       = 5 // the first 1/warmUpShare of a cell's duration is warm-up, and is not counted
	pauseAfterFailure = 20 * time.Millisecond
)

// A schedule says when the operations of a cell are due. Its workers share it.
type schedule struct {
	warmUpEnd, end time.Time // operations sent between these times are counted
	rate           int       // operations per second; if 0, an operation is due as soon as a worker is free

	mu   sync.Mutex // guards next
	next time.Time  // when the next operation is due, if rate is not 0
}

func newSchedule(duration time.Duration, rate int) *schedule {
	now := time.Now()
	return &schedule{warmUpEnd: now.Add(duration / warmUpShare), end: now.Add(duration), rate: rate, next: now}
}

// takeNextDue returns when the next operation is due, and advances the schedule. The gaps are random, with a mean of
// 1/rate seconds (a Poisson process), and don't depend on when answers come. One operation is due exactly when the
// warm-up ends, so that even a very low rate yields a measurement.
func (s *schedule) takeNextDue() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	due := s.next
	s.next = due.Add(time.Duration(rand.ExpFloat64() * float64(time.Second) / float64(s.rate)))
	if due.Before(s.warmUpEnd) && s.next.After(s.warmUpEnd) {
		s.next = s.warmUpEnd
	}
	return due
}

// run calls operate repeatedly until the schedule ends. It adds the results to the worker's tally t: each error, and
// the latency of each counted operation. A latency includes the time for which the operation was overdue.
//
// Without a fixed rate, run continues past the end until one operation has been counted or has failed, so that even
// very slow operations give a result.
func (s *schedule) run(ctx context.Context, operate func(context.Context) (time.Duration, error), t *workerTally) {
	for ctx.Err() == nil && (time.Now().Before(s.end) || len(t.latencyMicros)+t.errors == 0) {
		due := time.Now()
		if s.rate > 0 {
			due = s.takeNextDue()
			if !due.Before(s.end) {
				return
			}
			if !sleep(ctx, time.Until(due)) {
				return
			}
		}
		start := time.Now()
		took, err := operate(ctx)
		switch {
		// Without a fixed rate, an answer after the end is dropped, provided that the worker has counted an earlier
		// one.
		case s.rate == 0 && len(t.latencyMicros) > 0 && time.Now().After(s.end):
			return
		case err != nil:
			t.fail(err)
			sleep(ctx, pauseAfterFailure) // calls that fail immediately must not use up the CPU in a tight loop
		case !start.Before(s.warmUpEnd):
			latency := start.Sub(due) + took
			t.latencyMicros = append(t.latencyMicros, uint32(min(latency.Microseconds(), math.MaxUint32)))
		}
	}
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return true
	}
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
