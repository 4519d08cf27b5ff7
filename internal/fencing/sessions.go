package fencing

import (
	"sync"
	"sync/atomic"
)

// sessions decides when the connections that a job has used are discarded. A job may change a database session, with
// SET or an advisory lock, and undo that later. If the fence refuses a statement, that clean-up may never run, and the
// pool's next user would inherit the change.
type sessions struct {
	discardUsed      func()      // keeps the pool from reusing the connections that the job has used; may be nil
	usedSinceDiscard atomic.Bool // the job has sent a statement
	changed          atomic.Bool // the job may have changed a session, or has tried to undo that
	discardOnClose   atomic.Bool // the fence has refused a statement, but the job may continue
	// discarding is held during discardUsed. So a second caller of discardIfChanged waits, and doesn't report its
	// refusal to the job while the pool still offers the connections.
	discarding sync.Mutex
}

// discardIfChanged discards the job's connections, if the job may have changed a session and has used any since the
// last discard.
func (s *sessions) discardIfChanged() {
	s.discarding.Lock()
	defer s.discarding.Unlock()
	if s.changed.Load() && s.usedSinceDiscard.Swap(false) && s.discardUsed != nil {
		s.discardUsed()
	}
}

// noteRefusal records that the fence has kept a statement from running.
func (t *Tx) noteRefusal() {
	t.refused = true
	t.scope.sessions.discardOnClose.Store(true)
}

// Refused reports whether the fence has refused a statement of this transaction that may have been meant to undo a
// change to the session. The job itself may still continue.
func (t *Tx) Refused() bool { return t.refused && t.scope.sessions.changed.Load() }

// NoteSessionChange records that the job may leave settings or locks behind. Adapters call it when they hand out the
// driver's own connection, whose statements the fence can't see.
func (t *Tx) NoteSessionChange() {
	t.scope.sessions.usedSinceDiscard.Store(true)
	t.scope.sessions.changed.Store(true)
}

// noteSessionChangesIn records whether the queries may change a session. It must be called even for queries that are
// then refused: a RESET may be the only sign that a function has changed a setting earlier.
func (s *Scope) noteSessionChangesIn(queries []string) {
	for _, query := range queries {
		if !s.sessions.changed.Load() && changesSession(query, s.isPostgres()) {
			s.sessions.changed.Store(true)
		}
	}
}

// RefuseIfEnded is called before a database call of the job, whose SQL is in queries. It returns [Scope.Err]. A refused
// call may have been meant to undo a change to a session, so a refusal also discards the connections that the job may
// have changed.
func (s *Scope) RefuseIfEnded(queries ...string) error {
	err := s.Err()
	if err != nil {
		s.noteSessionChangesIn(queries)
		s.sessions.discardIfChanged()
	}
	return err
}

// discardIfLostOrRefused runs when the scope is closed. It discards the connections if the lease was lost, or if this
// is the outermost scope and a statement was refused. A lost lease suffices without a refusal, because a clean-up that
// uses the job's cancelled context fails before the fence sees it.
func (s *Scope) discardIfLostOrRefused() {
	if s.isLost() || s.config.Outer == nil && s.sessions.discardOnClose.Load() {
		s.sessions.discardIfChanged()
	}
}

// isLost reports whether the lease has ended in another way than by a release. If the Lease lacks the methods Err and
// Lost of a *client.Lease, any end counts as a loss.
func (s *Scope) isLost() bool {
	if s.config.Lease.Context().Err() == nil {
		return false
	}
	lease, ok := s.config.Lease.(interface {
		Err() error
		Lost() <-chan struct{}
	})
	// The lease's context is cancelled just before the channel Lost is closed. lease.Err waits for both, so the select
	// below can't come too early.
	if !ok || lease.Err() == nil {
		return true
	}
	select {
	case <-lease.Lost():
		return true
	default:
		return false
	}
}
