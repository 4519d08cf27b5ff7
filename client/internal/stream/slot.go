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
	// BusyCalls is how many short calls to a node within one second make the client open a stream to that node.
	BusyCalls = 5
	// An upgrade is the request that opens a stream. It may be refused, as by a follower or a proxy. The pause
	// before the next try then doubles from firstUpgradePause up to maxUpgradePause.
	firstUpgradePause = 500 * time.Millisecond
	maxUpgradePause   = time.Minute
	// plainReads is how many reads bypass the stream after a value was too large for it.
	plainReads = 64
)

// A Slot holds the stream to one endpoint, and decides when to open one. It is safe for concurrent use.
type Slot struct {
	open        atomic.Pointer[opened] // the current stream; nil if there is none
	readsToSkip atomic.Int64           // how many more reads bypass the stream, after a value was too large for it

	mu          sync.Mutex     // guards what follows
	windowStart time.Time      // the start of the one-second window in which calls are counted
	calls       int            // how many calls in that window found no stream
	opening     bool           // an upgrade is in progress
	upgrades    retry.Schedule // when the next upgrade may be tried
}

// opened is a stream together with the credentials that its upgrade was sent with.
type opened struct {
	conn        *Conn
	credentials credentials.Credentials
}

// NewSlot returns a slot without a stream.
func NewSlot() *Slot {
	return &Slot{upgrades: retry.Schedule{Backoff: retry.Backoff{First: firstUpgradePause, Max: maxUpgradePause}}}
}

// Conn returns the stream, or nil if there is no usable one. If the credentials have changed since the stream was
// opened, it retires the stream and returns nil.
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

// ClaimUpgrade counts a call that found no stream, and reports whether the caller should open one now. If so, the
// caller must report the result with Opened.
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
	s.opening = s.upgrades.ClaimIfDue(now)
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

// Retire removes the stream from the slot, if there is one, and retires it.
func (s *Slot) Retire() {
	open := s.open.Swap(nil)
	if open != nil {
		open.conn.Retire()
	}
}

// ReadTooLarge records that a value was too large to be read on the stream. The next values probably are too, so the
// next reads bypass the stream: SkipRead returns true for them.
func (s *Slot) ReadTooLarge() { s.readsToSkip.Store(plainReads) }

// SkipRead counts a read, and reports whether it should be a plain request because of ReadTooLarge.
func (s *Slot) SkipRead() bool {
	// If reads are left to skip, use one up. The second test fails if a concurrent read has just taken the last one.
	return s.readsToSkip.Load() > 0 && s.readsToSkip.Add(-1) >= 0
}
