package fencing

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// The marker is a savepoint that shows whether a transaction is still open. A savepoint disappears with its
// transaction, so MariaDB and MySQL can release it only if the transaction has not ended.
const (
	setMarker     = "SAVEPOINT fencepost_statement"
	releaseMarker = "RELEASE SAVEPOINT fencepost_statement"
)

var errEndedByStatement = errors.New("the statement has ended the fenced transaction, so part of it may have been committed, or run unfenced: " +
	"remove COMMIT, ROLLBACK and DDL from it")

var errRolledBack = errors.New("the transaction was rolled back")

// A Tx is a guarded transaction. An adapter calls Before and After around each statement.
// Like a driver's transaction, it is not safe for concurrent use.
type Tx struct {
	scope           *Scope
	driver          DriverTx
	failure         error       // why it was rolled back; every later statement and the commit fail with this
	lastUsed        time.Time   // when the guard's call or the latest statement finished
	autoCommit      bool        // the fence has begun the transaction for one statement in auto-commit mode
	refused         bool        // the fence has kept a statement from running; set by noteRefusal
	lostDiagnostics diagnostics // the warnings and row counts that the fence's SQL has overwritten since the job's last statement

	// These describe the running statement.
	queries []string // its SQL
	marked  bool     // the marker savepoint is set
	watch   *watch   // cancels it if it waits for one of the job's own streams; nil if it is not watched
	stream  *stream  // nil unless the result is a stream (buffer.go)

	// These matter only in PostgreSQL.
	fenceQueried bool  // the fence has sent a query of its own, which takes the snapshot
	lockAllowed  bool  // a LOCK needs no more check: the job has sent a query, or the level is READ COMMITTED
	wasIdle      bool  // it was idle for over a second (longIdle) before the latest statement
	backend      int64 // the process id of the backend, or 0 if unknown
}

// Before returns an error if the statements must not be sent. It then also rolls the transaction back, with one
// exception. If a statement such as SHOW WARNINGS is refused because the fence's own SQL has overwritten what it reads,
// a transaction that the program has begun stays open.
func (t *Tx) Before(ctx context.Context, queries ...string) error {
	t.scope.noteSessionChangesIn(queries)
	ended := t.scope.RefuseIfEnded()
	if t.failure != nil {
		t.noteRefusal()
		return t.failure
	}
	if ended != nil {
		return t.abort(ctx, ended)
	}
	if len(queries) > 0 {
		t.scope.sessions.usedSinceDiscard.Store(true)
	}
	t.queries = queries
	t.wasIdle = time.Since(t.lastUsed) > longIdle
	if err := t.refuseSilentDifferences(queries); err != nil {
		if t.autoCommit {
			return t.abort(ctx, err)
		}
		return err
	}
	for _, query := range queries {
		switch effectOf(query, t.scope.isPostgres()) {
		case endsTransaction:
			if t.usesCurrentDatabase(ctx, query) { // a USE of the database that is already selected is harmless
				continue
			}
			t.noteRefusal()
			return t.abort(ctx, errors.New("a fenced handle can't run a statement that begins or ends a transaction, or that commits implicitly: "+
				"use Begin and Commit, or run it unfenced on the original pool"))
		case mayEndTransaction:
			if err := t.Mark(ctx); err != nil {
				return err
			}
		}
	}
	if !t.scope.isPostgres() {
		return nil
	}
	if err := t.refuseLockAfterSnapshot(ctx, queries); err != nil {
		return t.abort(ctx, t.scope.endCauseOr(err))
	}
	return nil
}

// Mark sets the marker savepoint. Call it between [Tx.Before] and a statement that may end the transaction. [Tx.After]
// then uses the marker to find out whether the statement did.
func (t *Tx) Mark(ctx context.Context) error {
	if err := t.driver.Exec(ctx, setMarker); err != nil {
		return t.abort(ctx, t.scope.endCauseOr(err))
	}
	t.marked = true
	return nil
}

// Protect runs call, and rolls back if call panics or exits its goroutine. It is for a transaction that the program
// has no handle for, and so can't roll back itself.
func (t *Tx) Protect(ctx context.Context, call func()) {
	returned := false
	defer func() {
		if !returned && t.failure == nil {
			t.rollBack(ctx, errRolledBack)
		}
	}()
	call()
	returned = true
}

// After must be called with a statement's error, or nil, once its results have been read. It returns the error for the
// program. It rolls back if the guard has refused the statement. It also does so if the database has ended the
// transaction, as MySQL does after a deadlock, because the next statement would otherwise run unguarded.
func (t *Tx) After(ctx context.Context, err error) error {
	if t.failure != nil {
		return t.failure
	}
	// endWatch reports whether the statement was cancelled because it waited for one of the job's streams.
	if t.endWatch() && err != nil {
		return t.abort(ctx, errWaitsForStream)
	}
	if t.stream == nil { // the server may have sent a stream's last row long ago
		t.lastUsed = time.Now()
	}
	switch {
	case err == nil && !t.marked:
		return nil
	case isRefusal(SQLState(err)):
		return t.abort(ctx, t.scope.handleStatementRefusal(err))
	// An ordinary error doesn't end a PostgreSQL transaction.
	case t.scope.isPostgres() && !t.marked && !MayHaveEndedSession(err):
		return t.addAdvice(err)
	}
	// The transaction may have ended, so ask the database.
	probeErr := t.checkStillOpen(ctx)
	switch {
	case probeErr == nil:
		return t.addAdvice(err)
	case err != nil:
		return t.abort(ctx, t.scope.endCauseOr(err))
	case MayHaveEndedSession(probeErr):
		return t.abort(ctx, t.scope.endCauseOr(probeErr))
	}
	return t.abort(ctx, errEndedByStatement)
}

// checkStillOpen returns nil if the transaction is still open, and otherwise an error.
func (t *Tx) checkStillOpen(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CleanupTimeout)
	defer cancel()
	if t.scope.isPostgres() && !t.marked {
		return t.ping(ctx)
	}
	// The savepoint statements below overwrite what the server remembers of the job's statement.
	t.lostDiagnostics = rowCount
	if t.scope.config.Dialect == "mysql" { // MariaDB keeps the warnings until a statement uses a table
		t.lostDiagnostics |= warnings
	}
	if !t.marked {
		if err := t.driver.Exec(ctx, setMarker); err != nil {
			return err
		}
	}
	t.marked = false
	err := t.driver.Exec(ctx, releaseMarker)
	if SQLState(err) == failedTransaction { // PostgreSQL's transaction has had an error, but is still open
		return nil
	}
	return err
}

// ping returns an error if the session has ended.
func (t *Tx) ping(ctx context.Context) error {
	err := t.driver.Exec(ctx, "SELECT 1")
	if err != nil && MayHaveEndedSession(err) {
		return err
	}
	return nil
}

// abort rolls back, and returns the error with which the transaction fails from now on. If the rollback fails too, the
// session may have been terminated, and abort tries to find out why.
func (t *Tx) abort(ctx context.Context, cause error) error {
	if err := t.rollBack(ctx, cause); err != nil {
		t.failure = t.addIdleAdvice(t.scope.explainEndedSession(ctx, cause))
	}
	return t.failure
}

func (t *Tx) rollBack(ctx context.Context, cause error) error {
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), CleanupTimeout)
	defer cancel()
	t.failure = cause
	t.endWatch()
	return t.driver.Rollback(cleanup)
}

// Commit commits, unless the scope has ended or the transaction was refused.
func (t *Tx) Commit(ctx context.Context) error {
	if t.failure != nil {
		return t.failure
	}
	if err := t.Before(ctx); err != nil { // without queries, it only checks that the scope has not ended
		return err
	}
	// After an idle time of more than Pause, a new holder may have terminated the session. Check that first: if the
	// connection fails during COMMIT, the outcome is unknown, whereas after a failed ping nothing was committed.
	if time.Since(t.lastUsed) > Pause {
		if err := t.ping(ctx); err != nil {
			return t.abort(ctx, t.scope.endCauseOr(err))
		}
	}
	err := t.driver.Commit(t.Watch(ctx)) // watched, because a deferred constraint may wait for a stream's row
	cancelled := t.endWatch()
	switch state := SQLState(err); {
	case cancelled && err != nil:
		return fmt.Errorf("commit outcome unknown: %w", errWaitsForStream)
	case isRefusal(state): // by a deferred trigger
		return t.scope.handleStatementRefusal(err)
	case state == idleTimeout:
		return t.addIdleAdvice(err)
	}
	return err
}

// Rollback rolls back, unless that has been done.
func (t *Tx) Rollback(ctx context.Context) error {
	if t.failure != nil {
		return nil
	}
	t.failure = errRolledBack
	t.endWatch()
	err := t.driver.Rollback(ctx)
	// A failed rollback is not reported once the scope has ended.
	if err == nil || t.scope.Err() != nil {
		return nil
	}
	return t.scope.explainEndedSession(ctx, err)
}

// Finish is After for a statement in auto-commit mode: it also commits the transaction, or rolls it back.
func (t *Tx) Finish(ctx context.Context, err error) error {
	err = t.After(ctx, err)
	switch {
	case err == nil:
		return t.Commit(ctx)
	case t.failure != nil: // After has rolled back
		return err
	case t.scope.isPostgres() || SQLState(err) == "": // without a SQLSTATE, the error is not the database's answer
		return t.abort(ctx, err)
	}
	// MariaDB and MySQL have undone only the statement that failed. Those before it, in the same text or procedure, must stay.
	if commitErr := t.Commit(ctx); commitErr != nil {
		return fmt.Errorf("%w (after the statement failed: %v)", commitErr, err)
	}
	return err
}
