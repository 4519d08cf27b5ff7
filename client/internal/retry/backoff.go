package retry

import (
	"context"
	"math/rand/v2"
	"time"
)

// The pauses between the attempts of a call. The client ignores Retry-After, because that counts in
// whole seconds, and a failover takes less.
const (
	FirstPause = 20 * time.Millisecond
	MaxPause   = 500 * time.Millisecond
)

// A Backoff is a series of pauses that double from First up to Max.
type Backoff struct {
	First, Max time.Duration

	last time.Duration // 0: the series has not begun
}

// DefaultBackoff returns the backoff of a call.
func DefaultBackoff() Backoff { return Backoff{First: FirstPause, Max: MaxPause} }

// Next returns the next pause of the series.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.First), b.Max)
	return b.last
}

// Begun reports whether Next was called since the last Reset.
func (b *Backoff) Begun() bool { return b.last > 0 }

// Reset starts the series again.
func (b *Backoff) Reset() { b.last = 0 }

// sleep waits for the next pause, or until ctx ends. Jitter shortens the pause by up to half, so that
// clients that failed together don't retry together.
func (b *Backoff) sleep(ctx context.Context) {
	half := b.Next() / 2
	timer := time.NewTimer(half + rand.N(half+1))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// A Schedule paces background work that nobody waits for, such as polling. The first run is due at once.
type Schedule struct {
	Backoff Backoff

	next time.Time
}

// Due reports whether to do the work now. If so, it schedules the next run.
func (s *Schedule) Due(now time.Time) bool {
	if now.Before(s.next) {
		return false
	}
	s.next = now.Add(s.Backoff.Next())
	return true
}

// Reset makes the work due at once, and starts the backoff again.
func (s *Schedule) Reset() {
	s.Backoff.Reset()
	s.next = time.Time{}
}

// SlowDown goes straight to the longest pause.
func (s *Schedule) SlowDown(now time.Time) {
	s.Backoff.last = s.Backoff.Max
	s.next = now.Add(s.Backoff.Max)
}
