package faults

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/dbserver"
)

// Processes change a table under a lease that moves on without telling its former holders. They
// are stopped, their connections are cut, and the database is killed. The table's own history
// shows no change by an older token after one by a newer.
func TestNoOlderTokenAfterANewerOne(t *testing.T) {
	dbserver.Each(t, func(t *testing.T, s *dbserver.Server) {
		s.Client(tables[s.Dialect]+balance, "shop")
		c, db := gather(t, s), s.OpenDB(s.Port)
		defer db.Close()
		for i := range workers {
			c.start(job{Do: "change", Worker: i})
		}
		ctx, cancel := context.WithTimeoutCause(t.Context(), 15*time.Minute, errors.New("it takes too long"))
		defer cancel()
		const holdersQuery = "SELECT count(DISTINCT token) FROM history"
		// Faults keep pace with the transactions. By the clock alone, a slow machine would only reconnect.
		const perFault, perKill = 10, 400
		made, madeAtKill := 0, 0
		for made < transactions() || !c.disturbed() || s.Count(ctx, db, holdersQuery) < 10 {
			kills := c.faults["database killed"]
			c.spared = made < madeAtKill+perKill
			if c.disturb(); c.faults["database killed"] > kills {
				madeAtKill = made
			}
			for goal, polls := made+perFault, 0; made < goal && polls < 30; polls++ {
				time.Sleep(time.Duration(rand.IntN(30)) * time.Millisecond)
				made = s.Count(ctx, db, "SELECT count(*) FROM history")
			}
		}
		for _, w := range c.workers {
			c.end(w)
		}
		awaitLastCommit(s, ctx, db)
		made = s.Count(ctx, db, "SELECT count(*) FROM history")
		holders := s.Count(ctx, db, holdersQuery)
		if n := s.Count(ctx, db, backwards); n > 0 {
			t.Errorf("%d of %d changes were made by an older token after a newer one", n, made)
		}
		if n := s.Count(ctx, db, "SELECT entries FROM balance"); n != made {
			t.Errorf("the balance counts %d changes, the history %d", n, made)
		}
		t.Logf("%d transactions by %d holders of the lease; %v", made, holders, c.faults)
	})
}

// The same test finds the bug that a check in a transaction of its own is.
func TestACheckInATransactionOfItsOwnIsFound(t *testing.T) {
	dbserver.Each(t, func(t *testing.T, s *dbserver.Server) {
		s.Client(tables[s.Dialect]+balance, "shop")
		c, db := gather(t, s), s.OpenDB(s.Port)
		defer db.Close()
		for i := range workers {
			c.start(job{Do: "change-apart", Worker: i})
		}
		ctx, cancel := context.WithTimeoutCause(t.Context(), 10*time.Minute, errors.New("the bug was not found"))
		defer cancel()
		for s.Count(ctx, db, backwards) == 0 {
			w := c.workers[rand.IntN(workers)]
			c.signal(w, syscall.SIGSTOP)
			time.Sleep(100 * time.Millisecond) // so that the lease can move on, and its next holder write
			c.signal(w, syscall.SIGCONT)
		}
	})
}

// awaitLastCommit waits until the transactions of killed workers have ended. A server completes a
// COMMIT even if its client has died since. Each transaction locks the balance's row until it ends.
func awaitLastCommit(s *dbserver.Server, ctx context.Context, db *sql.DB) {
	s.T.Helper()
	if s.Dialect == guard.SQLite {
		return // there is no server that could commit later
	}
	s.Count(ctx, db, "SELECT entries FROM balance FOR UPDATE")
}
