package storage

import (
	"sync"
	"time"

	"fencepost/cluster/internal/latency"
)

const (
	// SlowFlush is the least duration of a slow append, beyond the time that its size allows.
	SlowFlush = 80 * time.Millisecond
	// slowDiskAfter is how long most appends must have been slow before the disk counts as slow.
	slowDiskAfter = 5 * time.Second
)

// Flushes says how long appends to the log take.
type Flushes struct {
	// Latest is the duration of the latest append, which began at LatestBegan.
	Latest      time.Duration
	LatestBegan time.Time
	// Slow is the usual duration if the disk is slow, and otherwise 0. One stall does not make
	// a disk slow, unless it is still going on after five seconds.
	Slow time.Duration
}

// flushMeter times the appends to the log, of which one runs at a time.
type flushMeter struct {
	mu        sync.Mutex // guards all
	running   time.Time  // when the append in progress began; zero: there is none
	recent    latency.Recent
	slowSince time.Time // zero: most of the recent appends were quick
	flushes   Flushes
}

// time runs an append. As for the watchdog, a large one counts as begun later.
func (m *flushMeter) time(bytes int, write func() error) error {
	began := time.Now().Add(timeToWrite(bytes))
	m.mu.Lock()
	m.running = began
	m.mu.Unlock()

	err := write()

	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = time.Time{}
	m.record(began, max(time.Since(began), 0))
	return err
}

func (m *flushMeter) record(began time.Time, took time.Duration) {
	m.flushes.Latest = took
	m.flushes.LatestBegan = began
	m.recent.Add(took)
	usual, _ := m.recent.Median()
	if usual < SlowFlush {
		m.slowSince = time.Time{}
		m.flushes.Slow = 0
		return
	}
	if m.slowSince.IsZero() {
		m.slowSince = began
	}
	if took >= SlowFlush && time.Since(m.slowSince) >= slowDiskAfter {
		m.flushes.Slow = usual
	}
}

func (m *flushMeter) read() Flushes {
	m.mu.Lock()
	defer m.mu.Unlock()
	if hung := time.Since(m.running); !m.running.IsZero() && hung >= slowDiskAfter {
		return Flushes{Latest: hung, LatestBegan: time.Now(), Slow: hung}
	}
	return m.flushes
}

// Flushes says how long appends to the log take at present.
func (s *Store) Flushes() Flushes { return s.watched.flushes.read() }
