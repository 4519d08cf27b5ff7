package storage

import (
	"sync"
	"time"

	"fencepost/cluster/internal/latency"
)

const (
	// SlowFlush is the duration from which an append counts as slow. A large append is allowed extra time.
	SlowFlush = 80 * time.Millisecond
	// slowDiskAfter is how long most appends must have been slow before the disk counts as slow.
	slowDiskAfter = 5 * time.Second
)

// Flushes describes how long appends to the log take, each including its flush. The cluster uses it to move
// leadership away from a node with a slow disk.
type Flushes struct {
	// Latest is the duration of the latest append, which began at LatestBegan.
	Latest      time.Duration
	LatestBegan time.Time
	// Slow is 0 unless the disk counts as slow, which it does in two cases:
	//   - The median duration of recent appends has been at least SlowFlush for slowDiskAfter. Slow is that median.
	//   - The append in progress has hung for slowDiskAfter. Slow is how long it has taken so far. A single stall
	//     makes the disk slow only while it lasts.
	Slow time.Duration
}

// flushMeter measures the appends to the log. Only one append runs at a time.
type flushMeter struct {
	mu           sync.Mutex     // guards all fields
	runningSince time.Time      // zero if no append is in progress
	recent       latency.Recent // the durations of the last three appends
	slowSince    time.Time      // since when the median of recent has been slow; zero if it is not slow
	flushes      Flushes        // the result, as of the last finished append
}

// measure calls write, which appends the given number of bytes, and records its duration.
func (m *flushMeter) measure(bytes int, write func() error) error {
	// A large append is allowed extra time. Moving the start into the future subtracts that time from the measured
	// duration.
	began := time.Now().Add(timeToWrite(bytes))
	m.mu.Lock()
	m.runningSince = began
	m.mu.Unlock()

	err := write()

	m.mu.Lock()
	defer m.mu.Unlock()
	m.runningSince = time.Time{}
	m.record(began, max(time.Since(began), 0))
	return err
}

// record adds a finished append to the measurements, and decides whether the disk is slow. The caller holds mu.
func (m *flushMeter) record(began time.Time, took time.Duration) {
	m.flushes.Latest = took
	m.flushes.LatestBegan = began
	m.recent.Add(took)
	median, _ := m.recent.Median()
	if median < SlowFlush {
		m.slowSince = time.Time{}
		m.flushes.Slow = 0
		return
	}
	if m.slowSince.IsZero() {
		m.slowSince = began
	}
	// Report a slow disk if this append was slow too, and the median has been slow for long enough.
	if took >= SlowFlush && time.Since(m.slowSince) >= slowDiskAfter {
		m.flushes.Slow = median
	}
}

// read returns the measurements. If the append in progress has hung for slowDiskAfter, read reports that append
// instead.
func (m *flushMeter) read() Flushes {
	m.mu.Lock()
	defer m.mu.Unlock()
	if hung := time.Since(m.runningSince); !m.runningSince.IsZero() && hung >= slowDiskAfter {
		return Flushes{Latest: hung, LatestBegan: time.Now(), Slow: hung}
	}
	return m.flushes
}

// Flushes returns the current measurements of appends to the log.
func (s *Store) Flushes() Flushes { return s.watched.flushes.read() }
