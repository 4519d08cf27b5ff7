package clock

import (
	"testing"
	"time"
)

// P8: no time is lost at a commit, however long the leader takes to note it.
func TestP8_CommitsLoseNoTime(t *testing.T) {
	start := time.Now()
	at := start
	slow := func() time.Time { // each look at it takes a millisecond
		at = at.Add(time.Millisecond)
		return at
	}
	r := &Reading{at: start, clock: slow}
	for range 1000 {
		r = r.Rebase()
	}
	if now, passed := time.Duration(r.Now()), at.Sub(start); now != passed {
		t.Errorf("after %v the cluster clock has gone on by %v", passed, now)
	}
}
