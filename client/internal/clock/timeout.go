package clock

import (
	"context"
	"time"
)

// This file has timeouts that don't blame a node for a stall of this process. If the process was frozen or had no CPU,
// a timeout can fire although the answer arrived long ago, and only needs to be read. So a timeout that fires late is
// extended once.

const (
	// A timer that fires at least minLateness after it was due shows that the process was stalled.
	minLateness  = 20 * time.Millisecond
	maxExtension = time.Second // the longest extension
)

// StallExtension returns how much longer to wait for an answer whose timeout should have fired at due. It returns 0 if
// the timeout fired on time, and otherwise a quarter of timeout, up to maxExtension. Extend each timeout only once, so
// that a process that is always late still leaves a node that hangs.
func StallExtension(due time.Time, timeout time.Duration) time.Duration {
	if time.Since(due) < minLateness {
		return 0
	}
	return min(timeout/4, maxExtension)
}

// A Timer is a time.Timer for the timeout of one answer, which can be extended once, by [StallExtension].
type Timer struct {
	*time.Timer
	due     time.Time
	timeout time.Duration // set to 0 by the extension, so that StallExtension returns 0 from then on
}

// NewTimer starts a timer. Call ExtendIfLate when it fires.
func NewTimer(timeout time.Duration) Timer {
	return Timer{time.NewTimer(timeout), time.Now().Add(timeout), timeout}
}

// ExtendIfLate restarts the timer for an extension, if it has fired late and was not extended before. It reports
// whether it has restarted the timer. If not, the timeout is final.
func (t *Timer) ExtendIfLate() bool {
	extension := StallExtension(t.due, t.timeout)
	if extension == 0 {
		return false
	}
	t.timeout = 0
	t.Reset(extension)
	return true
}

// A Timeout is the handle by which to cancel a context from WithTimeout.
type Timeout struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

// WithTimeout is like context.WithTimeout, but extends the timeout by [StallExtension] if it fires late. After the
// timeout, the context's Err is context.Canceled, and only context.Cause returns context.DeadlineExceeded. The caller
// must call Cancel.
func WithTimeout(parent context.Context, timeout time.Duration) (context.Context, Timeout) {
	ctx, cancel := context.WithCancelCause(parent)
	due := time.Now().Add(timeout)
	timer := time.AfterFunc(timeout, func() {
		if extension := StallExtension(due, timeout); extension > 0 {
			select {
			case <-time.After(extension):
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
