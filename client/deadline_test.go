package client

import (
	"testing"
	"time"
	"unsafe"

	"fencepost/client/internal/clock"
)

// afterSleep returns what time.Now would after the machine has slept for d: only the wall reading has moved.
// Package time has no way to make such a value.
func afterSleep(t *testing.T, before time.Time, d time.Duration) time.Time {
	after := before.Add(d)
	readings := (*struct{ wall, monotonic int64 })(unsafe.Pointer(&after))
	readings.monotonic -= int64(d)
	if after.Sub(before) != 0 || after.Round(0).Sub(before) != d {
		t.Fatal("the layout of time.Time has changed")
	}
	return after
}

func TestAfterASleepTheDeadlineIsRightOnBothClocks(t *testing.T) {
	c := newClient(t, []string{"http://n1"})
	granted := clock.Now()
	l := &Lease{c: c, deadline: granted.Add(time.Minute)}
	woke := afterSleep(t, granted.Mono, 40*time.Second)
	c.caller.Now = func() clock.Instant { return clock.Instant{Mono: woke, Wall: woke.Round(0)} }
	got := l.Deadline()
	if got.Sub(woke) != 20*time.Second || !got.Round(0).Equal(l.deadline.Wall) {
		t.Errorf("got %s, which is in %s; want %s, in 20s", got, got.Sub(woke), l.deadline.Wall)
	}
}
