package stream

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client/internal/credentials"
	"fencepost/client/internal/retry"
)

const (
	// BusyCalls is how many short calls at a node within a second make a client open a stream to it.
	BusyCalls = 5
	// After a refusal, as by a follower, an old node or a proxy, the client tries less and less often.
	firstUpgradePause = 500 * time.Millisecond
	maxUpgradePause   = time.Minute
	// plainReads is how many reads are plain requests after one that was too large for the stream.
	plainReads = 64
)

// A Slot holds the stream to one endpoint, and decides when to open one. It is safe for concurrent use.
type Slot struct {
	open        atomic.Pointer[opened] // nil: none
	readsToSkip atomic.Int64

	mu          sync.Mutex // guards what follows
	windowStart time.Time  // the start of the one-second window in which calls are counted
	calls       int        // without a stream, since then
	opening     bool
	upgrades    retry.Schedule
}

type opened struct {
	conn        *Conn
	credentials credentials.Credentials // of the upgrade
}

// NewSlot returns a slot without a stream.
func NewSlot() *Slot {
	return &Slot{upgrades: retry.Schedule{Backoff: retry.Backoff{First: firstUpgradePause, Max: maxUpgradePause}}}
}

// Conn returns the stream, or nil if there is no usable one. It retires a stream whose credentials have been replaced.
func (s *Slot) Conn(ctx context.Context, source *credentials.Source) *Conn {
	open := s.open.Load()
	if open == nil || !open.conn.usable() {
		return nil
	}
	if open.credentials != source.Current(ctx) {
		open.conn.Retire()
		return nil
	}
	return open.conn
}

// ClaimUpgrade counts a call that found no stream, and reports whether the caller is to open one now.
// If so, the caller must report the result with Opened.
func (s *Slot) ClaimUpgrade() bool {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.windowStart) > time.Second {
		s.windowStart = now
		s.calls = 0
	}
	s.calls++
	if s.calls < BusyCalls || s.opening {
		return false
	}
	s.opening = s.upgrades.Due(now)
	return s.opening
}

// Opened stores a stream, and the credentials that it was opened with. conn is nil if the upgrade has failed.
func (s *Slot) Opened(conn *Conn, openedWith credentials.Credentials) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opening = false
	if conn != nil {
		s.upgrades.Backoff.Reset()
		s.open.Store(&opened{conn, openedWith})
	}
}

// Retire lets the stream end, if there is one.
func (s *Slot) Retire() {
	open := s.open.Swap(nil)
	if open != nil {
		open.conn.Retire()
	}
}

// ReadTooLarge notes that a value did not fit on the stream. The next reads probably won't either.
func (s *Slot) ReadTooLarge() { s.readsToSkip.Store(plainReads) }

// SkipRead counts a read, and reports whether it should be a plain request because of ReadTooLarge.
func (s *Slot) SkipRead() bool {
	return s.readsToSkip.Load() > 0 && s.readsToSkip.Add(-1) >= 0
}
