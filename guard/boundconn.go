package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"fencepost/internal/fencing"
)

// A boundConn is a connection of a bound handle: one that it has borrowed from the program's pool.
// It runs statements only through inTransaction, so none can reach the database outside a guarded transaction.
// database/sql never calls it, nor its statements and rows, concurrently.
type boundConn struct {
	scope  *fencing.Scope
	lender *lender
	conn   loan
	open   *boundTx // the program's transaction; nil in auto-commit mode
	single *boundTx // that of a statement in auto-commit mode, until the statement finishes
	used   bool     // the session may have state, so no other can replace it
	valid  bool     // database/sql has given it back as usable since its last use

	statements int  // of the program
	dirty      bool // a refused statement may have been the clean-up of an earlier one
}

// A resettableConn is for a driver whose connections database/sql keeps after a cancelled transaction.
type resettableConn struct{ *boundConn }

func (resettableConn) ResetSession(context.Context) error { return nil }

func newBoundConn(handle boundDriver, conn loan) driver.Conn {
	c := &boundConn{scope: handle.scope, lender: handle.lender, conn: conn}
	var resettable bool
	conn.Raw(func(driverConn any) error {
		_, resettable = driverConn.(interface {
			driver.SessionResetter
			driver.Validator
		})
		return nil
	})
	if resettable {
		return resettableConn{c}
	}
	return c
}

// IsValid is not called for a connection that database/sql discards. So Close can do the same to the pool's.
func (c *boundConn) IsValid() bool {
	c.valid = c.conn.Raw(func(any) error { return nil }) == nil
	return c.valid
}

func (c *boundConn) Close() error {
	if c.open != nil {
		c.open.Rollback()
	}
	if c.single != nil {
		c.single.Rollback()
	}
	c.lender.takeBack(c.conn, c.valid && !c.dirty)
	return nil
}

// checkIdle returns an error unless the connection is ready for a call outside a transaction.
func (c *boundConn) checkIdle(queries ...string) error {
	if c.single != nil && c.single.borrowed.isReading() {
		return errRowsOpen
	}
	return c.scope.Admit(queries...)
}

// onLiveConn makes a call that changes nothing. If that finds a newly borrowed connection dead, it takes another.
// database/sql's last attempt is on a new connection, but the handle's would again borrow an idle one.
func (c *boundConn) onLiveConn(ctx context.Context, call func() error) error {
	replaceable := !c.used
	c.used = true
	c.valid = false
	err := call()
	if !replaceable || !isUnsent(err) {
		return err
	}
	for left := c.lender.pool.Stats().Idle + 1; left > 0 && isUnsent(err) && c.scope.Err() == nil; left-- {
		c.lender.takeBack(c.conn, false)
		next, lendErr := c.lender.lend(ctx)
		if lendErr != nil {
			return lendErr
		}
		c.conn = next
		err = call()
	}
	return err
}

// isUnsent reports whether a call has found its connection dead. pgx says ErrBadConn for a statement, but not for a BEGIN.
func isUnsent(err error) bool {
	var unsent interface{ SafeToRetry() bool }
	return errors.Is(err, driver.ErrBadConn) || errors.As(err, &unsent) && unsent.SafeToRetry()
}

func (c *boundConn) Ping(ctx context.Context) error {
	if err := c.checkIdle(); err != nil {
		return err
	}
	return c.onLiveConn(ctx, func() error { return c.conn.PingContext(ctx) })
}

// CheckNamedValue accepts every argument, because the pool's own driver converts it.
func (c *boundConn) CheckNamedValue(*driver.NamedValue) error { return nil }

func (c *boundConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

func (c *boundConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if c.open != nil {
		return nil, errors.New("this fenced connection is already in a transaction: commit it or roll it back first")
	}
	tx, err := c.begin(ctx, options, false)
	if err != nil {
		return nil, err
	}
	c.open = tx
	return tx, nil
}

func (c *boundConn) begin(ctx context.Context, options driver.TxOptions, autoCommit bool, queries ...string) (*boundTx, error) {
	err := c.checkIdle(queries...)
	if err != nil {
		return nil, err
	}
	if ctx.Err() != nil { // the driver chooses the error, and whether it costs the session
		_, err = c.conn.ExecContext(ctx, "SELECT 1")
		if err == nil || !autoCommit {
			err = ctx.Err()
		}
		return nil, err
	}
	tx := &boundTx{ctx: ctx, conn: c, autoCommit: autoCommit}
	begin := func(ctx context.Context) (fencing.DriverTx, error) {
		err := c.onLiveConn(ctx, func() (err error) {
			tx.borrowed, err = beginBorrowed(ctx, c.scope.Context(), c.conn.Conn, options)
			return err
		})
		return tx.borrowed, err
	}
	if autoCommit {
		tx.guarded, err = c.scope.BeginAutoCommit(ctx, begin, queries...)
	} else {
		tx.guarded, err = c.scope.Begin(ctx, begin, options.ReadOnly)
	}
	return tx, err
}

// start returns the transaction in which a statement may run. The caller passes the outcome to its finish.
func (c *boundConn) start(ctx context.Context, queries ...string) (tx *boundTx, err error) {
	tx = c.open
	if tx == nil {
		tx, err = c.begin(ctx, driver.TxOptions{}, true, queries...)
		if err != nil {
			return nil, err
		}
		c.single = tx
	}
	c.statements++
	defer c.noteRefusal(tx)
	return tx, tx.guarded.Before(ctx, queries...)
}

// noteRefusal spares the connection of a lone statement, because the job may go on and need its session.
func (c *boundConn) noteRefusal(tx *boundTx) {
	if c.statements > 1 && tx.guarded.Refused() {
		c.dirty = true
	}
}

func (c *boundConn) exec(ctx context.Context, query string, statement func(context.Context) (sql.Result, error)) (driver.Result, error) {
	tx, err := c.start(ctx, query)
	if err != nil {
		return nil, err
	}
	result, err := send(ctx, tx, statement)
	return result, tx.finish(ctx, err)
}

func (c *boundConn) query(ctx context.Context, query string, statement func(context.Context) (*sql.Rows, error)) (driver.Rows, error) {
	tx, err := c.start(ctx, query)
	if err != nil {
		return nil, err
	}
	rows, err := send(ctx, tx, statement)
	if err != nil {
		return nil, tx.finish(ctx, err)
	}
	return newBoundRows(ctx, tx, rows)
}

func (c *boundConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.exec(ctx, query, func(ctx context.Context) (sql.Result, error) {
		return c.conn.ExecContext(ctx, query, arguments(args)...)
	})
}

func (c *boundConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.query(ctx, query, func(ctx context.Context) (*sql.Rows, error) {
		return c.conn.QueryContext(ctx, query, arguments(args)...)
	})
}

func arguments(named []driver.NamedValue) []any {
	args := make([]any, len(named))
	for i, arg := range named {
		args[i] = arg.Value
		if arg.Name != "" {
			args[i] = sql.Named(arg.Name, arg.Value)
		}
	}
	return args
}
