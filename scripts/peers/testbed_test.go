package main

import (
	"testing"
	"time"

	"fencepost/scripts/peers/systems"
)

type closeCounter struct{ calls int }

func (c *closeCounter) Close() error {
	c.calls++
	return nil
}

func TestClustersStopOnceWhenTheDistanceChanges(t *testing.T) {
	bed := newTestbed(options{}, t.TempDir())
	near := new(closeCounter)
	bed.started = append(bed.started, near)

	for _, step := range []struct {
		roundTrip time.Duration
		want      int
	}{{0, 0}, {2 * time.Millisecond, 1}, {100 * time.Millisecond, 1}} {
		err := bed.setDistance(systems.Distance{RoundTrip: step.roundTrip})
		if err != nil || near.calls != step.want {
			t.Errorf("at %s: closed %d times, %v, want %d", step.roundTrip, near.calls, err, step.want)
		}
	}
}
