package clock

import (
	"context"
	"time"
)

// This file has timeouts that don't blame a node for a stall of this process. If the process was frozen or had no CPU,
// a timeout can fire although the answer arrived long ago, and only needs to be read. So a timeout that fires late is
// extended once. This file calls that extension a grace; it has nothing to do with a lease's grace.

const (
	// A timer that fires at least minLateness after it was due shows that the process was stalled.
	minLateness = 20 * time.Millisecond
	maxGrace    = time.Second // the longest extension
)

// Grace returns how much longer to wait for an answer whose timeout should have fired at due. It returns 0 if the
// timeout fired on time, and otherwise a quarter of timeout, up to maxGrace. Extend each timeout only once, so that a
// process that is always late still leaves a node that hangs.
func Grace(due time.Time, timeout time.Duration) time.Duration {
	if time.Since(due) < minLateness {
		return 0
	}
	return min(timeout/4, maxGrace)
}

// A Timer is a time.Timer for the timeout of one answer, which can be extended once by a [Grace].
type Timer struct {
	*time.Timer
	due     time.Time
	timeout time.Duration // set to 0 by the extension, so that Grace returns 0 from then on
}

// NewTimer starts a timer. Call Extend when it fires.
func NewTimer(timeout time.Duration) Timer {
	return Timer{time.NewTimer(timeout), time.Now().Add(timeout), timeout}
}

// Extend restarts the timer for a grace, if it has fired late and was not extended before. It reports whether it has
// restarted the timer. If not, the timeout is final.
func (t *Timer) Extend() bool {
	grace := Grace(t.due, t.timeout)
	if grace == 0 {
		return false
	}
	t.timeout = 0
	t.Reset(grace)
	return true
}

// A Timeout is the handle by which to cancel a context from WithTimeout.
type Timeout struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

// WithTimeout is like context.WithTimeout, but extends the timeout by a [Grace] if it fires late. After the timeout,
// the context's Err is context.Canceled, and only context.Cause returns context.DeadlineExceeded. The caller must call
// Cancel.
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

// Cancel stops the timer, and cancels the context with cause, which may be nil.
func (t Timeout) Cancel(cause error) {
	t.timer.Stop()
	t.cancel(cause)
}
