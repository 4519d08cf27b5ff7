package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"fencepost/internal/fencing"
)

// A boundConn is the driver.Conn of a bound handle (see DB.Bind). It wraps a connection borrowed from the program's
// pool, and runs the program's statements only inside guarded transactions. database/sql never calls it, nor its
// statements and rows, concurrently.
//
// Such a transaction (boundTx) has two parts: borrowed is the real database transaction, and guarded checks the lease
// around each statement. A clean-up is a statement with which the job undoes a session setting or lock.
type boundConn struct {
	scope        *fencing.Scope
	lender       *lender  // lends the connections of the program's pool, and takes them back
	conn         loan     // the borrowed *sql.Conn
	programTx    *boundTx // begun by the program; nil in auto-commit mode
	autoCommitTx *boundTx // begun for the running statement in auto-commit mode, or nil
	used         bool     // a call was made, so the session may have state, and retryIfConnDead must not replace it
	valid        bool     // IsValid has succeeded since the last use

	statementCount int  // how many statements the program has started on this connection
	discardOnClose bool // a refused statement may have been a clean-up
}

// A resettableConn is a boundConn that also implements driver.SessionResetter. After a cancelled transaction,
// database/sql keeps a connection only if it is both a SessionResetter and a Validator. The handle uses this type if
// the pool's own driver is both, so that it behaves like that driver.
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

// IsValid reports whether the borrowed connection is still open. database/sql does not call it for a connection that
// it discards. Then c.valid stays false, and Close discards the borrowed connection, too.
func (c *boundConn) IsValid() bool {
	c.valid = c.conn.Raw(func(any) error { return nil }) == nil
	return c.valid
}

func (c *boundConn) Close() error {
	if c.programTx != nil {
		c.programTx.Rollback()
	}
	if c.autoCommitTx != nil {
		c.autoCommitTx.Rollback()
	}
	c.lender.takeBack(c.conn, c.valid && !c.discardOnClose)
	return nil
}

// checkReady returns an error if a query's rows are still open, or if the scope has ended. queries is the SQL of the
// intended call, from which the scope learns whether it is refusing a clean-up.
func (c *boundConn) checkReady(queries ...string) error {
	if c.autoCommitTx != nil && c.autoCommitTx.borrowed.isReading() {
		return errRowsOpen
	}
	return c.scope.RefuseIfEnded(queries...)
}

// retryIfConnDead runs call, which must be safe to retry. If a newly borrowed connection turns out to be dead, it
// borrows another and retries. database/sql's own retries are not enough. They rely on the last attempt opening a new
// connection, but a bound handle only borrows another idle one, which may be dead, too.
func (c *boundConn) retryIfConnDead(ctx context.Context, call func() error) error {
	replaceable := !c.used
	c.used = true
	c.valid = false
	err := call()
	if !replaceable || !isUnsent(err) {
		return err
	}
	// While connections are dead and the scope lasts, try each idle connection of the pool, and then a new one.
	for attemptsLeft := c.lender.pool.Stats().Idle + 1; attemptsLeft > 0 && isUnsent(err) && c.scope.Err() == nil; attemptsLeft-- {
		c.lender.takeBack(c.conn, false) // closes the dead connection
		next, lendErr := c.lender.lend(ctx)
		if lendErr != nil {
			return lendErr
		}
		c.conn = next
		err = call()
	}
	return err
}

// isUnsent reports whether a call failed on a dead connection, and is safe to retry. pgx returns ErrBadConn for a
// statement, but for a BEGIN it returns an error with the method SafeToRetry.
func isUnsent(err error) bool {
	var unsent interface{ SafeToRetry() bool }
	return errors.Is(err, driver.ErrBadConn) || errors.As(err, &unsent) && unsent.SafeToRetry()
}

func (c *boundConn) Ping(ctx context.Context) error {
	if err := c.checkReady(); err != nil {
		return err
	}
	return c.retryIfConnDead(ctx, func() error { return c.conn.PingContext(ctx) })
}

// CheckNamedValue accepts every argument, because the pool's own driver converts it.
func (c *boundConn) CheckNamedValue(*driver.NamedValue) error { return nil }

func (c *boundConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

func (c *boundConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if c.programTx != nil {
		return nil, errors.New("this fenced connection is already in a transaction: commit it or roll it back first")
	}
	tx, err := c.begin(ctx, options, false) // false: not auto-commit
	if err != nil {
		return nil, err
	}
	c.programTx = tx
	return tx, nil
}

// begin starts a guarded transaction. With autoCommit, the transaction is for a single statement, whose SQL is in
// queries (which is empty for Raw).
func (c *boundConn) begin(ctx context.Context, options driver.TxOptions, autoCommit bool, queries ...string) (*boundTx, error) {
	err := c.checkReady(queries...)
	if err != nil {
		return nil, err
	}
	// If ctx is already done, send a dummy statement with it, so that the driver decides whether to close the session.
	// A statement in auto-commit mode fails with the driver's error, if there is one. Otherwise the error is ctx.Err().
	if ctx.Err() != nil {
		_, err = c.conn.ExecContext(ctx, "SELECT 1")
		if err == nil || !autoCommit {
			err = ctx.Err()
		}
		return nil, err
	}
	tx := &boundTx{ctx: ctx, conn: c, autoCommit: autoCommit}
	begin := func(ctx context.Context) (fencing.DriverTx, error) {
		err := c.retryIfConnDead(ctx, func() (err error) {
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

// startStatement returns the transaction for the next statement: the program's open transaction, or else a new one for
// this statement alone. It fails if the scope refuses the statement. After running the statement, the caller passes its
// error to tx.finishStatement.
func (c *boundConn) startStatement(ctx context.Context, queries ...string) (tx *boundTx, err error) {
	tx = c.programTx
	if tx == nil {
		tx, err = c.begin(ctx, driver.TxOptions{}, true, queries...) // true: auto-commit
		if err != nil {
			return nil, err
		}
		c.autoCommitTx = tx
	}
	c.statementCount++
	defer c.noteRefusal(tx)
	return tx, tx.guarded.Before(ctx, queries...)
}

// noteRefusal makes Close discard the connection if tx has refused a statement that may have been a clean-up. If that
// was the connection's first statement, the connection is kept, because the job may continue and need that session.
func (c *boundConn) noteRefusal(tx *boundTx) {
	if c.statementCount > 1 && tx.guarded.Refused() {
		c.discardOnClose = true
	}
}

// exec runs statement, whose SQL is query, in a guarded transaction. In auto-commit mode, tx.finishStatement also
// commits or rolls back.
func (c *boundConn) exec(ctx context.Context, query string, statement func(context.Context) (sql.Result, error)) (driver.Result, error) {
	tx, err := c.startStatement(ctx, query)
	if err != nil {
		return nil, err
	}
	result, err := send(ctx, tx, statement)
	return result, tx.finishStatement(ctx, err)
}

// query is like exec, for a statement that returns rows. The rows call tx.finishStatement once they have been read.
func (c *boundConn) query(ctx context.Context, query string, statement func(context.Context) (*sql.Rows, error)) (driver.Rows, error) {
	tx, err := c.startStatement(ctx, query)
	if err != nil {
		return nil, err
	}
	rows, err := send(ctx, tx, statement)
	if err != nil {
		return nil, tx.finishStatement(ctx, err)
	}
	return newBoundRows(ctx, tx, rows)
}

func (c *boundConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.exec(ctx, query, func(ctx context.Context) (sql.Result, error) {
		return c.conn.ExecContext(ctx, query, toSQLArgs(args)...)
	})
}

func (c *boundConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.query(ctx, query, func(ctx context.Context) (*sql.Rows, error) {
		return c.conn.QueryContext(ctx, query, toSQLArgs(args)...)
	})
}

// toSQLArgs converts driver arguments back to the form that database/sql's methods take.
func toSQLArgs(named []driver.NamedValue) []any {
	args := make([]any, len(named))
	for i, arg := range named {
		args[i] = arg.Value
		if arg.Name != "" {
			args[i] = sql.Named(arg.Name, arg.Value)
		}
	}
	return args
}
