package retry

import (
	"context"
	"errors"
	"time"
)

// MaxStretch is the greatest factor by which an attempt's timeout is lengthened for a slow answer.
const MaxStretch = 4

// A Stretch is a timeout multiplier that doubles after each attempt that timed out, up to MaxStretch. The zero Stretch
// leaves timeouts as they are.
//
// Most calls keep an attempt open after its timeout, and still accept its late answer. A Stretch is for calls that must
// close such an attempt, such as an acquire. With longer timeouts, they still succeed when the cluster is slow.
type Stretch struct {
	doublings int // the current factor is 2 to this power
}

// Of returns timeout multiplied by the current factor.
func (s Stretch) Of(timeout time.Duration) time.Duration { return timeout << s.doublings }

// After takes the error of an attempt, and doubles the factor if the attempt timed out or was cancelled.
func (s *Stretch) After(err error) {
	gaveUp := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if gaveUp && 1<<s.doublings < MaxStretch {
		s.doublings++
	}
}
