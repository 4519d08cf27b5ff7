package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"fencepost/internal/fencing"
)

// A transaction is a SQL transaction that DB guards. A new holder may terminate the database session of a former
// holder, which then sees only a broken connection. So when the connection breaks, the transaction checks whether
// its token is stale, in order to report a refusal.
type transaction struct {
	*sql.Tx
	db       DB
	resource string
	token    Token

	id      int64     // PostgreSQL's transaction id, for wasAborted
	conn    *sql.Conn // for ping; nil unless begin has started the transaction on MariaDB or MySQL
	release func()    // returns conn to the pool; nil if conn is nil
	began   time.Time
}

// connectAttempts limits how many connections begin tries if they turn out to be broken. database/sql uses the same
// number.
const connectAttempts = 3

// begin starts the transaction. On MariaDB and MySQL it reserves a connection first, because ping must inspect it.
func (t *transaction) begin(ctx context.Context, options *sql.TxOptions) (err error) {
	t.began = time.Now()
	if t.db.Dialect != MariaDB && t.db.Dialect != MySQL {
		t.Tx, err = t.db.SQL.BeginTx(ctx, options)
		return err
	}
	for range connectAttempts {
		err = t.beginOnConn(ctx, options)
		if !errors.Is(err, driver.ErrBadConn) {
			break
		}
	}
	return err
}

func (t *transaction) beginOnConn(ctx context.Context, options *sql.TxOptions) error {
	conn, err := t.db.SQL.Conn(ctx)
	if err != nil {
		return err
	}
	t.Tx, err = conn.BeginTx(ctx, options)
	if err != nil {
		conn.Close()
		return err
	}
	t.conn = conn
	// When ctx is done, database/sql rolls back in the background. Close blocks until that rollback has finished, so in
	// that case it runs in a goroutine of its own, and the caller doesn't wait.
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	t.release = func() {
		if stop() {
			conn.Close()
		}
	}
	return nil
}

// rollback rolls back, and returns the connection to the pool. If the rollback fails although the transaction was
// still open, it reports that the database session has ended.
func (t *transaction) rollback() (sessionEnded bool) {
	err := t.Rollback()
	if t.release != nil {
		t.release()
	}
	return err != nil && !errors.Is(err, sql.ErrTxDone)
}

// abort rolls back after an error. If the session has ended and the token is stale, it adds the refusal to the error.
func (t *transaction) abort(ctx context.Context, err error) error {
	if t.rollback() { // the session has ended
		return t.withRefusal(ctx, err)
	}
	return withCancelCause(ctx, err)
}

// commit commits. Its error is a refusal only if the transaction is known not to have been committed.
func (t *transaction) commit(ctx context.Context) error {
	if err := t.ping(ctx); err != nil {
		return t.abort(ctx, fmt.Errorf("commit the change of %s: %w", t.resource, err))
	}
	err := t.Commit()
	t.rollback() // after Commit, this only returns the connection to the pool
	if err == nil {
		return nil
	}
	err = fmt.Errorf("commit the change of %s: %w", t.resource, err)
	// The connection may have broken during COMMIT. Look for a refusal only if the rollback is confirmed.
	if fencing.MayHaveEndedSession(err) && t.wasAborted(ctx) {
		return t.withRefusal(ctx, err)
	}
	return withCancelCause(ctx, err)
}

// ping fails if a MariaDB or MySQL session has been terminated. It runs before COMMIT, because these databases can't
// report afterwards whether a COMMIT arrived. A transaction younger than fencing.Pause needs no ping: a successor
// waits longer than that before it terminates a session.
func (t *transaction) ping(ctx context.Context) error {
	if t.conn == nil || time.Since(t.began) <= fencing.Pause {
		return nil
	}
	// Ping only an idle connection. If the program has left rows open, a statement would break the connection, whereas
	// Commit closes those rows.
	idle := false
	t.conn.Raw(func(conn any) error {
		validator, ok := conn.(driver.Validator)
		idle = ok && validator.IsValid()
		return nil
	})
	if !idle {
		return nil
	}
	_, err := t.ExecContext(ctx, "DO 1") // a statement that does nothing
	return err
}

// wasAborted reports whether PostgreSQL confirms that the transaction was rolled back.
func (t *transaction) wasAborted(ctx context.Context) bool {
	if t.db.Dialect != Postgres {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, fencing.CleanupTimeout)
	defer cancel()
	var status string
	err := t.db.SQL.QueryRowContext(ctx, "SELECT pg_catalog.txid_status($1)", t.id).Scan(&status)
	return err == nil && status == "aborted"
}

// withRefusal checks whether the token is stale, after the session of an uncommitted transaction has ended. If so, it
// returns a *RefusedError together with err. It first compares the token with the watermark. If that doesn't show the
// token to be stale, it asks the guard.
func (t *transaction) withRefusal(ctx context.Context, err error) error {
	bounded, cancel := context.WithTimeout(ctx, fencing.CleanupTimeout)
	defer cancel()
	refused := &RefusedError{Resource: t.resource, Token: t.token, Reason: ErrStale}
	accepted := t.db.watermarkOrZero(bounded, t.resource)
	switch {
	case errors.Is(checkToken(t.resource, accepted, t.token), ErrStale):
		refused.Accepted = accepted
	case !t.trialIsStale(bounded):
		return withCancelCause(ctx, err)
	}
	return fmt.Errorf("%w; its session was ended: %w", refused, err)
}

// trialIsStale calls the guard in a trial transaction, and reports whether the token is refused as stale. Unlike a
// read of the watermark, this needs no further privilege, and detects a successor that has not committed yet.
func (t *transaction) trialIsStale(ctx context.Context) bool {
	trial := &transaction{db: t.db, resource: t.resource, token: t.token}
	if trial.begin(ctx, t.db.fenceOptions()) != nil { // READ COMMITTED in PostgreSQL
		return false
	}
	defer trial.rollback()
	err := t.db.callGuard(ctx, trial, false) // false: don't restart the trial for a newer snapshot
	return err != nil && refusalOfCall(err) == ErrStale
}

// withCancelCause adds the cause of ctx's cancellation, such as the loss of a lease, to err. It does so only if err is
// a mere effect of the cancellation: ctx.Err() or sql.ErrTxDone.
func withCancelCause(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	cause := context.Cause(ctx)
	isEffect := errors.Is(err, ctx.Err()) || errors.Is(err, sql.ErrTxDone)
	if !isEffect || errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w: %w", err, cause)
}
