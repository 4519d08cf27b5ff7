package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
)

// A boundStmt is a prepared statement of a bound handle (see DB.Bind). It is prepared on the borrowed connection,
// and each execution runs in a guarded transaction.
type boundStmt struct {
	conn     *boundConn
	query    string
	prepared *sql.Stmt
}

func (c *boundConn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext prepares query, inside the program's transaction if one is open. Otherwise it begins no
// transaction, because preparing runs nothing.
func (c *boundConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	s := &boundStmt{conn: c, query: query}
	prepare := func() (err error) {
		s.prepared, err = c.conn.PrepareContext(ctx, query)
		return err
	}
	if tx := c.programTx; tx != nil {
		if err := tx.guarded.Before(ctx); err != nil { // the scope has ended, or tx was rolled back
			// Show the refused query to the scope. If the scope has ended, and the query was to undo a session
			// setting or lock, the scope discards the job's connections.
			_ = c.scope.RefuseIfEnded(query)
			return nil, err
		}
		_, err := runIfTxOpen(ctx, tx.borrowed, func() (any, error) { return nil, prepare() })
		return s, tx.finishStatement(ctx, err)
	}
	if err := c.checkReady(query); err != nil {
		return nil, err
	}
	return s, c.retryIfConnDead(ctx, prepare)
}

func (s *boundStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.exec(ctx, s.query, func(ctx context.Context) (sql.Result, error) {
		return s.prepared.ExecContext(ctx, toSQLArgs(args)...)
	})
}

func (s *boundStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, s.query, func(ctx context.Context) (*sql.Rows, error) {
		return s.prepared.QueryContext(ctx, toSQLArgs(args)...)
	})
}

func (s *boundStmt) Close() error { return s.prepared.Close() }

// NumInput leaves counting the arguments to the pool's own driver.
func (s *boundStmt) NumInput() int { return -1 }

// Exec and Query exist only to satisfy driver.Stmt. database/sql calls ExecContext and QueryContext instead.
func (s *boundStmt) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }
func (s *boundStmt) Query([]driver.Value) (driver.Rows, error)  { return nil, errors.ErrUnsupported }
