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
	conn   *sql.Conn
	open   *boundTx // the program's transaction; nil in auto-commit mode
	single *boundTx // that of a statement in auto-commit mode, until the statement finishes
}

func (c *boundConn) Close() error {
	if c.open != nil {
		c.open.Rollback()
	}
	c.rollBackSingle()
	c.conn.Close() // it fails only if a broken connection has been given back before
	return nil
}

// rollBackSingle ends the transaction of a statement that never finished, because an argument or the driver panicked.
// database/sql doesn't know of that transaction, and would leave it open for the connection's next user.
func (c *boundConn) rollBackSingle() {
	if c.single != nil {
		c.single.Rollback()
		c.single = nil
	}
}

func (c *boundConn) Ping(ctx context.Context) error {
	if err := c.scope.Err(); err != nil {
		return err
	}
	return c.conn.PingContext(ctx)
}

// CheckNamedValue accepts every argument, because the pool's own driver converts it.
func (c *boundConn) CheckNamedValue(*driver.NamedValue) error { return nil }

func (c *boundConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

func (c *boundConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if c.open != nil {
		return nil, errors.New("this connection is already in a transaction")
	}
	tx, err := c.begin(ctx, options)
	if err != nil {
		return nil, err
	}
	c.open = tx
	return tx, nil
}

func (c *boundConn) begin(ctx context.Context, options driver.TxOptions) (*boundTx, error) {
	if c.single != nil && c.single.borrowed.isReading() {
		return nil, errRowsOpen
	}
	c.rollBackSingle()
	var borrowed *borrowedTx
	begin := func(ctx context.Context) (_ fencing.DriverTx, err error) {
		borrowed, err = beginBorrowed(ctx, c.scope.Context(), c.conn, options)
		return borrowed, err
	}
	guarded, err := c.scope.Begin(ctx, begin, options.ReadOnly)
	if err != nil {
		return nil, err
	}
	return &boundTx{ctx: ctx, conn: c, borrowed: borrowed, guarded: guarded}, nil
}

// start returns the transaction in which a statement may run. The caller passes the outcome to its finish.
func (c *boundConn) start(ctx context.Context, query string) (tx *boundTx, err error) {
	tx = c.open
	if tx == nil {
		tx, err = c.begin(ctx, driver.TxOptions{})
		if err != nil {
			return nil, err
		}
		tx.autoCommit = true
		c.single = tx
	}
	return tx, tx.guarded.Before(ctx, query)
}

func (c *boundConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	tx, err := c.start(ctx, query)
	if err != nil {
		return nil, err
	}
	result, err := inTransaction(ctx, tx.borrowed, func() (sql.Result, error) {
		return c.conn.ExecContext(ctx, query, arguments(args)...)
	})
	return result, tx.finish(ctx, err)
}

func (c *boundConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	tx, err := c.start(ctx, query)
	if err != nil {
		return nil, err
	}
	rows, err := inTransaction(ctx, tx.borrowed, func() (*sql.Rows, error) {
		return c.conn.QueryContext(ctx, query, arguments(args)...)
	})
	if err != nil {
		return nil, tx.finish(ctx, err)
	}
	return newBoundRows(ctx, tx, rows)
}

func (c *boundConn) Prepare(query string) (driver.Stmt, error) {
	return &boundStmt{conn: c, query: query}, nil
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

// A boundStmt is prepared when a transaction first uses it.
type boundStmt struct {
	conn     *boundConn
	query    string
	tx       *boundTx // in which it is prepared
	prepared *sql.Stmt
}

func (s *boundStmt) start(ctx context.Context) (*boundTx, error) {
	tx, err := s.conn.start(ctx, s.query)
	if err != nil || tx == s.tx {
		return tx, err
	}
	prepared, err := inTransaction(ctx, tx.borrowed, func() (*sql.Stmt, error) {
		return s.conn.conn.PrepareContext(ctx, s.query)
	})
	if err != nil {
		return nil, tx.finish(ctx, err)
	}
	s.tx = tx
	s.prepared = prepared
	return tx, nil
}

func (s *boundStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	tx, err := s.start(ctx)
	if err != nil {
		return nil, err
	}
	result, err := inTransaction(ctx, tx.borrowed, func() (sql.Result, error) {
		return s.prepared.ExecContext(ctx, arguments(args)...)
	})
	return result, tx.finish(ctx, err)
}

func (s *boundStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	tx, err := s.start(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := inTransaction(ctx, tx.borrowed, func() (*sql.Rows, error) {
		return s.prepared.QueryContext(ctx, arguments(args)...)
	})
	if err != nil {
		return nil, tx.finish(ctx, err)
	}
	return newBoundRows(ctx, tx, rows)
}

func (s *boundStmt) Close() error {
	if s.prepared == nil {
		return nil
	}
	return s.prepared.Close()
}

// NumInput leaves counting the arguments to the pool's own driver.
func (s *boundStmt) NumInput() int { return -1 }

// Exec and Query complete driver.Stmt. database/sql calls the methods with a context.
func (s *boundStmt) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }
func (s *boundStmt) Query([]driver.Value) (driver.Rows, error)  { return nil, errors.ErrUnsupported }
