package fencing

import (
	"sync"
	"sync/atomic"
)

// sessions decides when the connections that a job has used are discarded. A job may change a session, with SET or an
// advisory lock, and undo that later. Once the fence has refused a statement, that clean-up may not have run.
type sessions struct {
	discardUsed func()      // Config.Discard
	used        atomic.Bool // the job has sent a statement since the last discard
	changed     atomic.Bool // the job may have changed a session, or has tried to undo that
	refused     atomic.Bool // the fence has refused a statement of a job that may go on, and still needs its sessions
	discarding  sync.Mutex  // held across the I/O, so that no refusal is reported while the pool still offers them
}

func (s *sessions) discard() {
	s.discarding.Lock()
	defer s.discarding.Unlock()
	if s.changed.Load() && s.used.Swap(false) && s.discardUsed != nil {
		s.discardUsed()
	}
}

func (t *Tx) noteRefusal() {
	t.refused = true
	t.scope.sessions.refused.Store(true)
}

// Refused reports whether the fence has refused what may have been a clean-up, although the job may go on.
func (t *Tx) Refused() bool { return t.refused && t.scope.sessions.changed.Load() }

// NoteSessionChange records that the job may leave settings or locks, as it can through the driver's own connection.
func (t *Tx) NoteSessionChange() {
	t.scope.sessions.used.Store(true)
	t.scope.sessions.changed.Store(true)
}

// noteQueries comes before anything can refuse them: a RESET may be the only sign of a setting that a function has made.
func (s *Scope) noteQueries(queries []string) {
	for _, query := range queries {
		if !s.sessions.changed.Load() && changesSession(query, s.isPostgres()) {
			s.sessions.changed.Store(true)
		}
	}
}

// Admit is Err for a call of the job, which the error refuses. It then discards the job's connections.
func (s *Scope) Admit(queries ...string) error {
	err := s.Err()
	if err != nil {
		s.noteQueries(queries)
		s.sessions.discard()
	}
	return err
}

// settle runs when the scope ends. After a loss it awaits no refusal: a clean-up that has
// the job's context fails before it reaches the fence.
func (s *Scope) settle() {
	if s.isLost() || s.config.Outer == nil && s.sessions.refused.Load() {
		s.sessions.discard()
	}
}

// isLost reports whether the lease has ended, unless it is known to be released.
func (s *Scope) isLost() bool {
	if s.config.Lease.Context().Err() == nil {
		return false
	}
	lease, ok := s.config.Lease.(interface {
		Err() error
		Lost() <-chan struct{}
	})
	// The context ends just before Lost is closed. Err waits for both.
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
