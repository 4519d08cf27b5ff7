package clock

import (
	"testing"
	"time"
)

func TestTheClockThatIsAheadDecides(t *testing.T) {
	start := Now()
	deadline := start.Add(time.Minute)
	later := start.Add(time.Minute)
	for name, now := range map[string]Instant{
		"the machine was suspended":   {Mono: start.Mono, Wall: later.Wall},
		"the wall clock was set back": {Mono: later.Mono, Wall: start.Wall},
	} {
		if !now.Reached(deadline) || now.Until(deadline) != 0 {
			t.Errorf("%s: %s are left", name, now.Until(deadline))
		}
	}
	if start.Reached(deadline) {
		t.Error("the deadline is reached at the start")
	}
}
