package guard

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"fencepost/internal/fencing"
)

// rollbackTimeout limits the rollback at the end of a scope. After that time, the driver's call is interrupted, and the
// connection is closed.
const rollbackTimeout = 5 * time.Second

var errRowsOpen = errors.New("the fenced connection is still reading a query's rows: close them before the next statement")

// A borrowedTx is the real database transaction beneath a transaction of a bound handle (boundTx). It runs on a
// connection borrowed from the program's pool, and is rolled back when the scope ends (the handle is closed, or the
// lease ends).
//
// It uses the driver's transaction directly. A sql.Tx would start a goroutine for itself and one for each query, on top
// of those of the handle, which slows short statements noticeably.
type borrowedTx struct {
	conn             *sql.Conn
	scopeCtx         context.Context    // done when the scope ends
	interrupt        context.CancelFunc // cancels the driver's BEGIN, COMMIT or ROLLBACK
	stopAutoRollback func() bool        // cancels the rollback at the scope's end; false if it is too late

	// mu guards tx and rows. It is held while a statement is sent, so that no statement can follow the rollback at the
	// scope's end, and run outside the transaction.
	mu   sync.Mutex
	tx   driver.Tx // nil once it has ended
	rows *sql.Rows // the open rows of the last query, or nil
}

// beginBorrowed begins a transaction on conn. ctx limits only the BEGIN. When scopeCtx is done, the transaction is
// rolled back.
func beginBorrowed(ctx, scopeCtx context.Context, conn *sql.Conn, options driver.TxOptions) (*borrowedTx, error) {
	// Drivers keep the context of BEGIN for COMMIT and ROLLBACK. So the transaction gets a context of its own, which is
	// cancelled only to interrupt a driver call, or after the transaction has finished.
	txCtx, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	t := &borrowedTx{conn: conn, scopeCtx: scopeCtx, interrupt: interrupt}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopAutoRollback = context.AfterFunc(scopeCtx, func() {
		limit := time.AfterFunc(rollbackTimeout, interrupt)
		defer limit.Stop()
		t.rollBack(txCtx)
	})
	// The end of the scope also interrupts the BEGIN.
	stop := context.AfterFunc(scopeCtx, interrupt)
	defer stop()
	err := t.callDriver(ctx, func(conn any) (err error) {
		t.tx, err = beginDriver(txCtx, conn.(driver.Conn), options)
		return err
	})
	if err != nil {
		t.tx = nil
		t.release()
		return nil, err
	}
	return t, nil
}

func beginDriver(ctx context.Context, conn driver.Conn, options driver.TxOptions) (driver.Tx, error) {
	if modern, ok := conn.(driver.ConnBeginTx); ok {
		return modern.BeginTx(ctx, options)
	}
	if options != (driver.TxOptions{}) {
		return nil, errors.New("the driver supports neither isolation levels nor read-only transactions")
	}
	//lint:ignore SA1019 This driver has nothing newer.
	return conn.Begin()
}

// callDriver runs call, which is the driver's BEGIN, COMMIT or ROLLBACK. If ctx is done meanwhile, it interrupts the
// call by cancelling the transaction's own context, and discards the connection.
func (t *borrowedTx) callDriver(ctx context.Context, call func(conn any) error) error {
	stop := context.AfterFunc(ctx, t.interrupt)
	err := t.conn.Raw(call)
	if stop() { // ctx was not done during the call
		return err
	}
	discard(t.conn)
	if err != nil {
		return fmt.Errorf("%w: %v", ctx.Err(), err)
	}
	return nil
}

// release stops watching the scope, and frees the transaction's own context.
func (t *borrowedTx) release() {
	t.stopAutoRollback()
	t.interrupt()
}

// runIfTxOpen runs call, which sends a statement on t's connection, unless t has been committed or rolled back. If
// call returns *sql.Rows, the caller must close them with closeRows.
func runIfTxOpen[T any](ctx context.Context, t *borrowedTx, call func() (T, error)) (T, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var none T
	switch {
	case ctx.Err() != nil:
		return none, ctx.Err()
	case t.tx == nil:
		return none, sql.ErrTxDone
	// With open rows, the driver would report a bad connection, and sql.Conn can't close that until the rows are
	// closed.
	case t.rows != nil:
		return none, errRowsOpen
	}
	result, err := call()
	if err != nil {
		return none, err
	}
	if rows, ok := any(result).(*sql.Rows); ok {
		t.rows = rows
	}
	return result, nil
}

// isReading reports whether the rows of a query are still open.
func (t *borrowedTx) isReading() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.rows != nil
}

// closeRows closes the rows of the last query. It fails if the transaction has ended meanwhile, because the rows may
// then be incomplete.
func (t *borrowedTx) closeRows() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tx == nil {
		return sql.ErrTxDone
	}
	rows := t.rows
	t.rows = nil
	return rows.Close()
}

func (t *borrowedTx) Exec(ctx context.Context, query string, args ...any) error {
	_, err := runIfTxOpen(ctx, t, func() (sql.Result, error) { return t.conn.ExecContext(ctx, query, args...) })
	return err
}

// Number runs a query for the scope, and returns the first value of its first row, or 0 if there is no row.
func (t *borrowedTx) Number(ctx context.Context, query string, args ...any) (int64, error) {
	return runIfTxOpen(ctx, t, func() (int64, error) { return firstNumber(t.conn.QueryContext(ctx, query, args...)) })
}

// firstNumber returns the first value of a query's first row, or 0 if there is no row.
func firstNumber(rows *sql.Rows, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	defer rows.Close()
	if !rows.Next() {
		return 0, rows.Err()
	}
	columns, err := rows.Columns()
	if err != nil {
		return 0, err
	}
	var number int64
	targets := slices.Repeat([]any{new(any)}, len(columns)) // Scan needs a target for every column
	targets[0] = &number
	if err := rows.Scan(targets...); err != nil {
		return 0, err
	}
	return number, cmp.Or(rows.Close(), rows.Err())
}

func (t *borrowedTx) Commit(ctx context.Context) error {
	defer t.release()
	if err := ctx.Err(); err != nil {
		t.rollBack(ctx)
		return err
	}
	// Once the commit has begun, the scope's end must not interrupt it: that would only make its outcome unknown.
	if !t.stopAutoRollback() { // the scope has ended already
		t.rollBack(ctx)
		return context.Cause(t.scopeCtx)
	}
	err := t.end(ctx, driver.Tx.Commit)
	if errors.Is(err, driver.ErrBadConn) {
		// Not %w: on ErrBadConn, database/sql would retry a statement that may have been committed.
		return fmt.Errorf("commit: %v", err)
	}
	return err
}

func (t *borrowedTx) Rollback(ctx context.Context) error {
	defer t.release()
	return t.rollBack(ctx)
}

func (t *borrowedTx) rollBack(ctx context.Context) error {
	// A rollback often happens because ctx is done. Ignore that cancellation, or callDriver would discard a healthy
	// connection.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fencing.CleanupTimeout)
	defer cancel()
	return t.end(ctx, func(tx driver.Tx) error {
		if err := tx.Rollback(); err != nil {
			return fmt.Errorf("%w (%w)", err, driver.ErrBadConn) // so that the pool closes the connection
		}
		return nil
	})
}

// end commits or rolls back by calling commitOrRollback. It returns sql.ErrTxDone if the transaction has already
// ended.
func (t *borrowedTx) end(ctx context.Context, commitOrRollback func(driver.Tx) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	tx := t.tx
	if tx == nil {
		return sql.ErrTxDone
	}
	t.tx = nil
	if t.rows != nil {
		t.rows.Close() // the reader of the rows then gets an error from closeRows
	}
	return t.callDriver(ctx, func(any) error { return commitOrRollback(tx) })
}

// discard closes a connection, so that its pool opens a new one.
// database/sql does that when the function passed to Raw returns ErrBadConn.
func discard(conn *sql.Conn) {
	conn.Raw(func(any) error { return driver.ErrBadConn })
}
