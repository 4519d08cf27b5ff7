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

// A Tx is a guarded transaction. An adapter calls Before and After around each statement.
// Like a driver's transaction, it is not safe for concurrent use.
type Tx struct {
	scope    *Scope
	driver   DriverTx
	failure  error // why it was rolled back; every later statement and the commit fail with this
	marked   bool  // the marker is set for the running statement
	lastUsed time.Time

	// These matter only in PostgreSQL.
	fenceQueried bool // the fence has sent a query of its own, which takes the snapshot
	mayLock      bool // a LOCK now works as it does without the fence
}

// Before returns an error if the statements must not be sent. The transaction is then rolled back.
func (t *Tx) Before(ctx context.Context, queries ...string) error {
	if t.failure != nil {
		return t.failure
	}
	if err := t.scope.Err(); err != nil {
		return t.abort(ctx, err)
	}
	for _, query := range queries {
		switch effectOf(query, t.scope.isPostgres()) {
		case endsTransaction:
			return t.abort(ctx, errors.New("a fenced handle can't run a statement that begins or ends a transaction, or that commits implicitly: "+
				"use Begin and Commit, or run it unfenced on the original pool"))
		case mayEndTransaction:
			if err := t.driver.Exec(ctx, setMarker); err != nil {
				return t.abort(ctx, t.scope.errOr(err))
			}
			t.marked = true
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

// After takes the outcome of a statement whose results have been read, and returns the error for its caller.
// It rolls back after a refusal, and if the database has ended the transaction, as MySQL does after a deadlock:
// the next statement would run unguarded.
func (t *Tx) After(ctx context.Context, err error) error {
	if t.failure != nil {
		return t.failure
	}
	t.lastUsed = time.Now()
	switch {
	case err == nil && !t.marked:
		return nil
	case isRefusal(SQLState(err)):
		return t.abort(ctx, t.scope.refusedStatement(err))
	case t.scope.isPostgres() && !MayHaveEndedSession(err):
		return err
	}
	probeErr := t.probe(ctx)
	switch {
	case probeErr == nil:
		return err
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
	if t.scope.isPostgres() {
		return t.ping(ctx)
	}
	if !t.marked {
		if err := t.driver.Exec(ctx, setMarker); err != nil {
			return err
		}
	}
	t.marked = false
	return t.driver.Exec(ctx, releaseMarker)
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
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), CleanupTimeout)
	defer cancel()
	t.failure = cause
	if err := t.driver.Rollback(cleanup); err != nil {
		t.failure = t.scope.explainEndedSession(ctx, cause)
	}
	return t.failure
}

// Commit commits, unless the scope has ended or the transaction was refused.
func (t *Tx) Commit(ctx context.Context) error {
	if err := t.Before(ctx); err != nil {
		return err
	}
	// If the connection fails during COMMIT, the outcome is unknown. If it fails before, it is known.
	if time.Since(t.lastUsed) > Pause {
		if err := t.ping(ctx); err != nil {
			return t.abort(ctx, t.scope.errOr(err))
		}
	}
	err := t.driver.Commit(ctx)
	if isRefusal(SQLState(err)) { // by a deferred trigger
		return t.scope.refusedStatement(err)
	}
	return err
}

// Rollback rolls back, unless that has been done.
func (t *Tx) Rollback(ctx context.Context) error {
	if t.failure != nil {
		return nil
	}
	t.failure = errors.New("the transaction was rolled back")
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
	case SQLState(err) == activeTransaction:
		err = fmt.Errorf("%w: run it unfenced on the original pool", err)
	}
	return t.abort(ctx, err)
}
