// Package await has small helpers with which a node's goroutines wait and wake each other.
package await

import (
	"context"
	"time"
)

// Sleep waits for d and returns true. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool { return Next(ctx, time.After(d)) }

// Next waits for a value, such as a tick, and returns true. It returns false if ctx is done first.
func Next[T any](ctx context.Context, values <-chan T) bool {
	select {
	case <-ctx.Done():
		return false
	case <-values:
		return true
	}
}

// Until polls done until it returns true. Until returns false if the timeout passes or ctx is done first.
func Until(ctx context.Context, timeout time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !done() {
		if !Sleep(ctx, 2*time.Millisecond) {
			return done() // one last check
		}
	}
	return true
}

// Signal wakes the goroutine that waits on wake, which must have a buffer of one. It never blocks: if a signal is
// already pending, it does nothing.
func Signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
