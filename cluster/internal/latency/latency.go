// Package latency tells how long a repeated operation takes at present.
package latency

import (
	"slices"
	"time"
)

// Recent holds the last three durations of an operation. Three are enough to ignore a single
// outlier, and few enough to follow operations that take seconds each. The zero value is empty.
type Recent struct {
	last  [3]time.Duration
	known bool // false until the first Add, which fills all of last
}

// Add records a duration.
func (r *Recent) Add(took time.Duration) {
	if !r.known {
		r.last = [3]time.Duration{took, took, took}
		r.known = true
	}
	r.last = [3]time.Duration{r.last[1], r.last[2], took}
}

// Median returns the median of the recorded durations, and false if there are none.
func (r Recent) Median() (time.Duration, bool) {
	slices.Sort(r.last[:]) // sorts a copy, because r is passed by value
	return r.last[1], r.known
}
