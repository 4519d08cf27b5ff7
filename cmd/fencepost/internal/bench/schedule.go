package bench

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	warmUpShare  = 5 // one part of so many is warm-up
	benchBackOff = 20 * time.Millisecond
)

// A schedule says when the operations of a cell are due. Its workers share it.
type schedule struct {
	counted, end time.Time // what is sent between them is counted
	rate         int       // arrivals a second; 0: an operation is due when a worker is free

	mu   sync.Mutex // guards next
	next time.Time
}

func newSchedule(duration time.Duration, rate int) *schedule {
	now := time.Now()
	return &schedule{counted: now.Add(duration / warmUpShare), end: now.Add(duration), rate: rate, next: now}
}

// arrival is when the next operation is due. Arrivals are a Poisson process: they don't wait for answers.
// One comes just when the counting begins, so that no rate is too low to be measured.
func (s *schedule) arrival() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	due := s.next
	s.next = due.Add(time.Duration(rand.ExpFloat64() * float64(time.Second) / float64(s.rate)))
	if due.Before(s.counted) && s.next.After(s.counted) {
		s.next = s.counted
	}
	return due
}

// run has a worker operate until the end. However slow an operation is, one is counted, or has failed.
func (s *schedule) run(ctx context.Context, operate func(context.Context) (time.Duration, error), t *benchTally) {
	for ctx.Err() == nil && (time.Now().Before(s.end) || len(t.micros)+t.errors == 0) {
		due := time.Now()
		if s.rate > 0 {
			if due = s.arrival(); !due.Before(s.end) || !sleep(ctx, time.Until(due)) {
				return
			}
		}
		start := time.Now()
		took, err := operate(ctx)
		switch {
		case s.rate == 0 && len(t.micros) > 0 && time.Now().After(s.end):
			return // it was not answered within the time that is counted
		case err != nil:
			t.fail(err)
			sleep(ctx, benchBackOff) // a client whose calls fail at once must not eat the CPU that it is there to measure
		case !start.Before(s.counted):
			t.micros = append(t.micros, uint32(min((start.Sub(due)+took).Microseconds(), 1<<32-1)))
		}
	}
}

// sleep returns false if ctx ends first.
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
