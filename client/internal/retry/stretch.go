package retry

import (
	"context"
	"errors"
	"time"
)

// MaxStretch is how many times the attempt timeout a slow answer may take.
const MaxStretch = 4

// A Stretch lengthens the timeouts of a call whose overdue attempts must be closed, so that it still
// succeeds at a slow cluster. The zero Stretch leaves timeouts as they are.
type Stretch struct {
	doublings int
}

// Of returns the timeout for the next attempt.
func (s Stretch) Of(timeout time.Duration) time.Duration { return timeout << s.doublings }

// After doubles the timeouts if err shows that the client gave up on an attempt.
func (s *Stretch) After(err error) {
	gaveUp := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	if gaveUp && 1<<s.doublings < MaxStretch {
		s.doublings++
	}
}
