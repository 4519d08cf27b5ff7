package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
)

// A boundStmt is a statement that is prepared on the pool's connection.
type boundStmt struct {
	conn     *boundConn
	query    string
	prepared *sql.Stmt
}

func (c *boundConn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext needs no transaction, because it runs nothing.
func (c *boundConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	s := &boundStmt{conn: c, query: query}
	prepare := func() (err error) {
		s.prepared, err = c.conn.PrepareContext(ctx, query)
		return err
	}
	if tx := c.open; tx != nil {
		if err := tx.guarded.Before(ctx); err != nil {
			_ = c.scope.Admit(query) // only to note a refused clean-up
			return nil, err
		}
		_, err := inTransaction(ctx, tx.borrowed, func() (any, error) { return nil, prepare() })
		return s, tx.finish(ctx, err)
	}
	if err := c.checkIdle(query); err != nil {
		return nil, err
	}
	return s, c.onLiveConn(ctx, prepare)
}

func (s *boundStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.exec(ctx, s.query, func(ctx context.Context) (sql.Result, error) {
		return s.prepared.ExecContext(ctx, arguments(args)...)
	})
}

func (s *boundStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, s.query, func(ctx context.Context) (*sql.Rows, error) {
		return s.prepared.QueryContext(ctx, arguments(args)...)
	})
}

func (s *boundStmt) Close() error { return s.prepared.Close() }

// NumInput leaves counting the arguments to the pool's own driver.
func (s *boundStmt) NumInput() int { return -1 }

// Exec and Query complete driver.Stmt. database/sql calls the methods with a context.
func (s *boundStmt) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }
func (s *boundStmt) Query([]driver.Value) (driver.Rows, error)  { return nil, errors.ErrUnsupported }
