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

// rollbackTime is how long the rollback at a scope's end may take, before it costs the connection.
const rollbackTime = 5 * time.Second

var errRowsOpen = errors.New("the fenced connection is still reading a query's rows: close them before the next statement")

// A borrowedTx is the transaction on the pool's connection that carries a boundTx. It is rolled back when the scope ends.
//
// It is the driver's own transaction. A sql.Tx would start a goroutine for itself and one for each query,
// on top of those of the handle, which slows short statements noticeably.
type borrowedTx struct {
	conn   *sql.Conn
	scope  context.Context
	cancel context.CancelFunc // interrupts the driver's BEGIN, COMMIT or ROLLBACK
	detach func() bool        // from the scope

	// mu guards what follows. It is held while a statement is sent, so that none can follow the rollback at the scope's end.
	mu   sync.Mutex
	tx   driver.Tx // nil once it has ended
	rows *sql.Rows // of the query that is being read, or nil
}

func beginBorrowed(ctx, scope context.Context, conn *sql.Conn, options driver.TxOptions) (*borrowedTx, error) {
	// Drivers also commit and roll back with the context of the begin. So that context is the transaction's own,
	// and ends only when the connection is of no further use, because a call is interrupted.
	own, cancel := context.WithCancel(context.WithoutCancel(ctx))
	t := &borrowedTx{conn: conn, scope: scope, cancel: cancel}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.detach = context.AfterFunc(scope, func() {
		limit := time.AfterFunc(rollbackTime, cancel)
		defer limit.Stop()
		t.rollBack(own)
	})
	stop := context.AfterFunc(scope, cancel)
	defer stop()
	err := t.callDriver(ctx, func(conn any) (err error) {
		t.tx, err = beginDriver(own, conn.(driver.Conn), options)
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

// callDriver makes a call that follows the transaction's own context, and interrupts it when ctx ends.
func (t *borrowedTx) callDriver(ctx context.Context, call func(conn any) error) error {
	stop := context.AfterFunc(ctx, t.cancel)
	err := t.conn.Raw(call)
	if stop() {
		return err
	}
	discard(t.conn)
	if err != nil {
		return fmt.Errorf("%w: %v", ctx.Err(), err)
	}
	return nil
}

func (t *borrowedTx) release() {
	t.detach()
	t.cancel()
}

// inTransaction makes a call on the connection of t, unless t has ended. If the call returns rows, the caller calls closeRows.
func inTransaction[T any](ctx context.Context, t *borrowedTx, call func() (T, error)) (T, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var none T
	switch {
	case ctx.Err() != nil:
		return none, ctx.Err()
	case t.tx == nil:
		return none, sql.ErrTxDone
	case t.rows != nil: // the driver would report a bad connection, and sql.Conn would wait for the rows to close it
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

// closeRows closes the rows of the last query. It fails if the transaction has ended, which may have cut them short.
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
	_, err := inTransaction(ctx, t, func() (sql.Result, error) { return t.conn.ExecContext(ctx, query, args...) })
	return err
}

func (t *borrowedTx) Number(ctx context.Context, query string, args ...any) (int64, error) {
	return inTransaction(ctx, t, func() (int64, error) { return firstNumber(t.conn.QueryContext(ctx, query, args...)) })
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
	targets := slices.Repeat([]any{new(any)}, len(columns))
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
	if !t.detach() {
		t.rollBack(ctx)
		return context.Cause(t.scope)
	}
	err := t.end(ctx, driver.Tx.Commit)
	if errors.Is(err, driver.ErrBadConn) {
		// Wrapped, it would make database/sql repeat a statement that may have been committed.
		return fmt.Errorf("commit: %v", err)
	}
	return err
}

func (t *borrowedTx) Rollback(ctx context.Context) error {
	defer t.release()
	return t.rollBack(ctx)
}

func (t *borrowedTx) rollBack(ctx context.Context) error {
	// The usual reason for a rollback is that ctx has ended, which need not cost the connection.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fencing.CleanupTimeout)
	defer cancel()
	return t.end(ctx, func(tx driver.Tx) error {
		if err := tx.Rollback(); err != nil {
			return fmt.Errorf("%w (%w)", err, driver.ErrBadConn) // so that the pool closes the connection
		}
		return nil
	})
}

// end commits or rolls back, unless that has been done.
func (t *borrowedTx) end(ctx context.Context, how func(driver.Tx) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	tx := t.tx
	if tx == nil {
		return sql.ErrTxDone
	}
	t.tx = nil
	if t.rows != nil {
		t.rows.Close() // their reader gets the error of closeRows
	}
	return t.callDriver(ctx, func(any) error { return how(tx) })
}

// discard closes a connection, so that its pool opens a new one.
func discard(conn *sql.Conn) {
	conn.Raw(func(any) error { return driver.ErrBadConn })
}
