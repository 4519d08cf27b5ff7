// Package clock measures time in a process that may be suspended or stalled. An [Instant] combines the monotonic clock
// and the wall clock, for the deadlines of leases. [Timer] and [WithTimeout] are timeouts that allow a little extra
// time if the process itself was stalled.
package clock

import "time"

// An Instant is one reading of both the monotonic clock and the wall clock. Neither is enough alone: the monotonic
// clock stops while a machine is suspended, and the wall clock can be set back. A deadline has passed as soon as either
// clock says so.
type Instant struct {
	Mono time.Time // compared by its monotonic reading
	Wall time.Time // has no monotonic reading
}

// Now reads both clocks.
func Now() Instant {
	t := time.Now()
	// Round(0) strips the monotonic reading.
	return Instant{Mono: t, Wall: t.Round(0)}
}

// Add returns the instant that is d later on both clocks.
func (i Instant) Add(d time.Duration) Instant {
	return Instant{Mono: i.Mono.Add(d), Wall: i.Wall.Add(d)}
}

// Reached reports whether i is at or after the deadline on either clock.
func (i Instant) Reached(deadline Instant) bool {
	return !i.Mono.Before(deadline.Mono) || !i.Wall.Before(deadline.Wall)
}

// Until returns the time from i to the deadline, by the clock that reaches it first.
func (i Instant) Until(deadline Instant) time.Duration {
	return min(deadline.Mono.Sub(i.Mono), deadline.Wall.Sub(i.Wall))
}
