package retry

import (
	"context"
	"math/rand/v2"
	"time"
)

// FirstPause and MaxPause bound the pauses between the attempts of a call. The client ignores the Retry-After header,
// because that counts in whole seconds, and a failover takes less than one.
const (
	FirstPause = 20 * time.Millisecond
	MaxPause   = 500 * time.Millisecond
)

// A Backoff is a series of pauses that double from First up to Max.
type Backoff struct {
	First, Max time.Duration

	last time.Duration // the pause that Next last returned; 0 if the series has not begun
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

// sleep waits for the next pause of the series, or until ctx is done. Jitter shortens the pause by up to half, so that
// clients that failed together don't retry together.
func (b *Backoff) sleep(ctx context.Context) {
	half := b.Next() / 2
	// A random time between half the pause and the whole pause. The +1 keeps the argument of rand.N positive.
	timer := time.NewTimer(half + rand.N(half+1))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// A Schedule tells when recurring background work, such as polling, is due. The first run is due immediately, and the
// pauses between later runs follow Backoff.
type Schedule struct {
	Backoff Backoff

	next time.Time // when the next run is due
}

// ClaimIfDue reports whether to do the work now. If so, it schedules the next run.
func (s *Schedule) ClaimIfDue(now time.Time) bool {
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

// SlowDown skips to the backoff's longest pause, and schedules the next run after that pause.
func (s *Schedule) SlowDown(now time.Time) {
	s.Backoff.last = s.Backoff.Max
	s.next = now.Add(s.Backoff.Max)
}
