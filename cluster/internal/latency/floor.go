package latency

import "time"

// A Floor groups durations into generations of floorSamples, and keeps only the minimum of the last two generations.
const floorSamples = 16

// Floor tracks the shortest of the last 16 to 32 durations of an operation, which is how long the operation takes when
// it waits in no queue. The zero value is empty.
type Floor struct {
	current, previous time.Duration // the minimum of the current generation, and of the one before
	count             int           // how many durations have been added
}

// Add records a duration.
func (f *Floor) Add(took time.Duration) {
	if f.count == 0 {
		f.current = took
	}
	if f.count%floorSamples == 0 { // a new generation begins
		f.previous = f.current
		f.current = took
	}
	f.current = min(f.current, took)
	f.count++
}

// Min returns the shortest duration, or zero if there is none.
func (f Floor) Min() time.Duration { return min(f.current, f.previous) }
