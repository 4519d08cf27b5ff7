package poll

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// recorder is a test whose failure is kept instead of reported.
type recorder struct {
	testing.TB
	failed  bool
	message string
}

func (r *recorder) Failed() bool { return r.failed }

func (r *recorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// record runs f in fake time, and returns its fatal message and how long it took.
func record(t *testing.T, f func(*recorder)) (message string, took time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		r := &recorder{TB: t}
		began := time.Now()
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			f(r)
		}()
		<-ended
		message = r.message
		took = time.Since(began)
	})
	return message, took
}

func TestEventuallyReturnsSoonAfterTheConditionHolds(t *testing.T) {
	message, took := record(t, func(r *recorder) {
		began := time.Now()
		Eventually(r, "a second has passed", func() bool { return time.Since(began) >= time.Second })
	})
	if message != "" || took < time.Second || took > time.Second+longestPause {
		t.Errorf("returned after %s with %q, want a second and no failure", took, message)
	}
}

func TestSucceedsFailsWithTheLastError(t *testing.T) {
	message, took := record(t, func(r *recorder) {
		Succeeds(r, func() error { return errors.New("connection refused") })
	})
	if took < limit || !strings.Contains(message, "connection refused") {
		t.Errorf("failed after %s with %q, want %s and the cause", took, message, limit)
	}
}

func TestWaitingEndsWhenTheTestFailsMeanwhile(t *testing.T) {
	message, took := record(t, func(r *recorder) {
		Eventually(r, "n1 answers", func() bool {
			r.failed = true
			return false
		})
	})
	if message == "" || took != 0 {
		t.Errorf("ended after %s with %q, want a failure at once", took, message)
	}
}

func TestUntilEndsWithItsContextOrLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		never := func() bool { return false }
		if err := Until(t.Context(), time.Second, never); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the limit: got %v", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := Until(ctx, time.Hour, never); !errors.Is(err, context.Canceled) {
			t.Errorf("after a cancel: got %v", err)
		}
	})
}

func TestAStallDuringACheckIsNoTimeout(t *testing.T) {
	message, _ := record(t, func(r *recorder) {
		stalled := false
		Eventually(r, "n1 answers", func() bool {
			if stalled {
				return true
			}
			stalled = true
			time.Sleep(2 * limit)
			return false
		})
	})
	if message != "" {
		t.Errorf("got %q, want no failure", message)
	}
}
