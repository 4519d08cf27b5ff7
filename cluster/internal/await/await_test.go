package await

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitsEndWithTheirContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		if !Sleep(ctx, time.Second) || !Until(ctx, time.Hour, func() bool { return time.Since(began) > 2*time.Second }) {
			t.Error("a wait failed before its context ended")
		}
		if Until(ctx, time.Second, func() bool { return false }) || Sleep(ctx, time.Hour) || time.Since(began) != time.Minute {
			t.Errorf("a wait succeeded, or the last one ended after %s, want a minute", time.Since(began))
		}
	})
}

func TestSignalsDoNotPileUp(t *testing.T) {
	wake := make(chan struct{}, 1)
	Signal(wake)
	if Signal(wake); len(wake) != 1 {
		t.Errorf("%d signals wait, want 1", len(wake))
	}
}
