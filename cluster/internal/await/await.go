// Package await has the ways in which the goroutines of a node wait, and wake each other.
package await

import (
	"context"
	"time"
)

// Sleep waits, and says whether ctx is still alive.
func Sleep(ctx context.Context, d time.Duration) bool { return Next(ctx, time.After(d)) }

// Next waits for a value, such as a tick, and says whether ctx is still alive.
func Next[T any](ctx context.Context, values <-chan T) bool {
	select {
	case <-ctx.Done():
		return false
	case <-values:
		return true
	}
}

// Until waits until done is true. It returns false after the timeout, or when ctx ends.
func Until(ctx context.Context, timeout time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !done() {
		if !Sleep(ctx, 2*time.Millisecond) {
			return done()
		}
	}
	return true
}

// Signal wakes whoever waits on a channel with a buffer of one. It never blocks.
func Signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
