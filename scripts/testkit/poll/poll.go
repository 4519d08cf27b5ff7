// Package poll lets a test wait for a state of real processes, where there is no fake time.
package poll

import (
	"errors"
	"testing"
	"time"
)

const (
	// limit ends a test that hangs. A busy machine stays far below it.
	limit = 3 * time.Minute

	// The pause between checks grows, which leaves the processors to tests that run in parallel.
	firstPause   = time.Millisecond
	longestPause = 50 * time.Millisecond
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

func wait(t testing.TB, limit time.Duration, what string, try func() error) {
	t.Helper()
	failedBefore := t.Failed()
	deadline := time.Now().Add(limit)
	pause := firstPause
	for {
		err := try()
		if err == nil {
			return
		}
		// Another goroutine may fail the test, such as one that sees a node exit.
		if t.Failed() && !failedBefore {
			t.Fatalf("the test failed while waiting until %s: %v", what, err)
		}
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %s waiting until %s: %v", limit, what, err)
		}
		time.Sleep(pause)
		pause = min(pause*3/2, longestPause)
	}
}
