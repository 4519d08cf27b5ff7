package retry

import (
	"context"
	"errors"
	"time"
)

// MaxMultiplier is the greatest factor by which an attempt's timeout is lengthened for a slow answer.
const MaxMultiplier = 4

// A TimeoutMultiplier doubles after each attempt that timed out, up to MaxMultiplier. The zero TimeoutMultiplier
// leaves timeouts as they are.
//
// Most calls keep an attempt open after its timeout, and still accept its late answer. A TimeoutMultiplier is for calls
// that must close such an attempt, such as an acquire. With longer timeouts, they still succeed when the cluster is
// slow.
type TimeoutMultiplier struct {
	doublings int // the current factor is 2 to this power
}

// Apply returns timeout multiplied by the current factor.
func (m TimeoutMultiplier) Apply(timeout time.Duration) time.Duration { return timeout << m.doublings }

// DoubleIfTimedOut takes the error of an attempt, and doubles the factor if the attempt timed out or was cancelled.
func (m *TimeoutMultiplier) DoubleIfTimedOut(err error) {
	gaveUp := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if gaveUp && 1<<m.doublings < MaxMultiplier {
		m.doublings++
	}
}
