// Package poll lets a test wait for a state of real processes, where there is no fake time.
package poll

import (
	"context"
	"errors"
	"testing"
	"time"
)

const (
	// limit ends a test that hangs. A busy machine stays far below it.
	limit = 3 * time.Minute

	// The pause between checks grows, which leaves the processors to tests that run in parallel.
	firstPause   = time.Millisecond
	longestPause = 150 * time.Millisecond
)

var errNotYet = errors.New("the condition is still false")

// Eventually waits until done returns true. It fails the test after three minutes.
func Eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	Within(t, limit, what, done)
}

// Within is Eventually with another time limit.
func Within(t testing.TB, limit time.Duration, what string, done func() bool) {
	t.Helper()
	wait(t, limit, what, func() error {
		if !done() {
			return errNotYet
		}
		return nil
	})
}

// Succeeds repeats try until it returns nil. After three minutes it fails the test with the last error.
func Succeeds(t testing.TB, try func() error) {
	t.Helper()
	wait(t, limit, "an attempt succeeds", try)
}

// Until is Within for a tool, which has no test to fail. It returns ctx's error, or
// context.DeadlineExceeded after the limit.
func Until(ctx context.Context, limit time.Duration, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	pause := firstPause
	for {
		// Check once more after the limit: the machine may have stalled during the last check.
		ended := ctx.Err()
		if done() {
			return nil
		}
		if ended != nil {
			return ended
		}
		time.Sleep(pause)
		pause = min(pause*3/2, longestPause)
	}
}

func wait(t testing.TB, limit time.Duration, what string, try func() error) {
	t.Helper()
	failedBefore := t.Failed()
	var last error
	// The test's context won't do: it has ended in a clean-up.
	timedOut := Until(context.Background(), limit, func() bool {
		last = try()
		// Another goroutine may fail the test, such as one that sees a node exit.
		return last == nil || t.Failed() && !failedBefore
	})
	if timedOut != nil {
		t.Fatalf("timed out after %s waiting until %s: %v", limit, what, last)
	}
	if last != nil {
		t.Fatalf("the test failed while waiting until %s: %v", what, last)
	}
}
