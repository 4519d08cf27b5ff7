package fencing

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A savepoint ends with its transaction. So MariaDB and MySQL can release it only if that still runs.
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
	scope      *Scope
	driver     DriverTx
	failure    error // why it was rolled back; every later statement and the commit fail with this
	lastUsed   time.Time
	autoCommit bool        // it is there for one statement
	refused    bool        // the fence has kept a statement from running
	replaced   diagnostics // by a statement of the fence, since the job's last one

	// These describe the running statement.
	queries []string
	marked  bool // the marker is set
	watch   *watch
	stream  *stream

	// These matter only in PostgreSQL.
	fenceQueried bool  // the fence has sent a query of its own, which takes the snapshot
	mayLock      bool  // a LOCK now works as it does without the fence
	wasIdle      bool  // for longIdle, before the latest statement
	backend      int64 // 0 if it is not known
}

// Before returns an error if the statements must not be sent. The transaction is then rolled back,
// unless it is the program's own, and the statement only asks about the previous one.
func (t *Tx) Before(ctx context.Context, queries ...string) error {
	t.scope.noteQueries(queries)
	ended := t.scope.Admit()
	if t.failure != nil {
		t.noteRefusal()
		return t.failure
	}
	if ended != nil {
		return t.abort(ctx, ended)
	}
	if len(queries) > 0 {
		t.scope.sessions.used.Store(true)
	}
	t.queries = queries
	t.wasIdle = time.Since(t.lastUsed) > longIdle
	if err := t.checkDifferences(queries); err != nil {
		if t.autoCommit {
			return t.abort(ctx, err)
		}
		return err
	}
	for _, query := range queries {
		switch effectOf(query, t.scope.isPostgres()) {
		case endsTransaction:
			if t.usesCurrentDatabase(ctx, query) {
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
	if err := t.checkSnapshot(ctx, queries); err != nil {
		return t.abort(ctx, t.scope.errOr(err))
	}
	return nil
}

// Mark follows Before if what comes next may end the transaction. After then finds out whether it has.
func (t *Tx) Mark(ctx context.Context) error {
	if err := t.driver.Exec(ctx, setMarker); err != nil {
		return t.abort(ctx, t.scope.errOr(err))
	}
	t.marked = true
	return nil
}

// Protect rolls back if call panics, or exits its goroutine. It is for a transaction that the program can't end itself.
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

// After takes the outcome of a statement whose results have been read, and returns the error for its caller.
// It rolls back after a refusal, and if the database has ended the transaction, as MySQL does after a deadlock:
// the next statement would run unguarded.
func (t *Tx) After(ctx context.Context, err error) error {
	if t.failure != nil {
		return t.failure
	}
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
		return t.abort(ctx, t.scope.refusedStatement(err))
	case t.scope.isPostgres() && !t.marked && !MayHaveEndedSession(err):
		return t.explain(err)
	}
	probeErr := t.probe(ctx)
	switch {
	case probeErr == nil:
		return t.explain(err)
	case err != nil:
		return t.abort(ctx, t.scope.errOr(err))
	case MayHaveEndedSession(probeErr):
		return t.abort(ctx, t.scope.errOr(probeErr))
	}
	return t.abort(ctx, errEndedByStatement)
}

// probe returns an error unless the transaction still runs.
func (t *Tx) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CleanupTimeout)
	defer cancel()
	if t.scope.isPostgres() && !t.marked {
		return t.ping(ctx)
	}
	t.replaced = rowCount
	if t.scope.config.Dialect == "mysql" { // MariaDB keeps them until a statement uses a table
		t.replaced |= warnings
	}
	if !t.marked {
		if err := t.driver.Exec(ctx, setMarker); err != nil {
			return err
		}
	}
	t.marked = false
	err := t.driver.Exec(ctx, releaseMarker)
	if SQLState(err) == failedTransaction {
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

// abort rolls back, and returns the error with which the transaction fails from now on.
func (t *Tx) abort(ctx context.Context, cause error) error {
	if err := t.rollBack(ctx, cause); err != nil {
		t.failure = t.explainIdle(t.scope.explainEndedSession(ctx, cause))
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
	if err := t.Before(ctx); err != nil {
		return err
	}
	// If the connection fails during COMMIT, the outcome is unknown. If it fails before, it is known.
	if time.Since(t.lastUsed) > Pause {
		if err := t.ping(ctx); err != nil {
			return t.abort(ctx, t.scope.errOr(err))
		}
	}
	err := t.driver.Commit(t.Watch(ctx)) // a deferred constraint may wait for a row
	cancelled := t.endWatch()
	switch state := SQLState(err); {
	case cancelled && err != nil:
		return fmt.Errorf("commit outcome unknown: %w", errWaitsForStream)
	case isRefusal(state): // by a deferred trigger
		return t.scope.refusedStatement(err)
	case state == idleTimeout:
		return t.explainIdle(err)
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
	case t.failure != nil:
		return err
	case t.scope.isPostgres() || SQLState(err) == "":
		return t.abort(ctx, err)
	}
	// MariaDB and MySQL have undone only the statement that failed. Those before it, in the same text or procedure, must stay.
	if commitErr := t.Commit(ctx); commitErr != nil {
		return fmt.Errorf("%w (after the statement failed: %v)", commitErr, err)
	}
	return err
}
