package clock

import (
	"context"
	"time"
)

const (
	// A timer that fires later than this shows that the process was frozen, or had no CPU.
	minLateness = 20 * time.Millisecond
	maxGrace    = time.Second
)

// Grace returns how much longer to wait for an answer whose timeout was due at the given time. It is 0,
// unless this process is late itself. Then the answer may have arrived long ago, and only needs to be read.
// Grant it once, so that a process that is always late still leaves a node that hangs.
func Grace(due time.Time, timeout time.Duration) time.Duration {
	if time.Since(due) < minLateness {
		return 0
	}
	return min(timeout/4, maxGrace)
}

// A Timer is the timeout of one answer, with its [Grace].
type Timer struct {
	*time.Timer
	due     time.Time
	timeout time.Duration // 0 once the grace is used
}

// NewTimer starts a timer. Call Extend when it fires.
func NewTimer(timeout time.Duration) Timer {
	return Timer{time.NewTimer(timeout), time.Now().Add(timeout), timeout}
}

// Extend restarts a timer that has fired if a grace is due, and reports whether it has.
func (t *Timer) Extend() bool {
	grace := Grace(t.due, t.timeout)
	if grace == 0 {
		return false
	}
	t.timeout = 0
	t.Reset(grace)
	return true
}

// A Timeout ends a context.
type Timeout struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

// WithTimeout is context.WithTimeout with a [Grace]. Only the context's cause, not its Err, is
// context.DeadlineExceeded. The caller must call Cancel.
func WithTimeout(parent context.Context, timeout time.Duration) (context.Context, Timeout) {
	ctx, cancel := context.WithCancelCause(parent)
	due := time.Now().Add(timeout)
	timer := time.AfterFunc(timeout, func() {
		if grace := Grace(due, timeout); grace > 0 {
			select {
			case <-time.After(grace):
			case <-ctx.Done():
			}
		}
		cancel(context.DeadlineExceeded)
	})
	return ctx, Timeout{timer, cancel}
}

// Cancel ends the context now. The cause may be nil.
func (t Timeout) Cancel(cause error) {
	t.timer.Stop()
	t.cancel(cause)
}
