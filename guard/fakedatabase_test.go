package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"strings"
	"sync"
	"testing"
)

// A fakeDatabase records what an adapter sends, and has one watermark. Like MySQL, it lets a
// transaction go on after a refusal. scripts/tests/databases/rules tests with real servers.
type fakeDatabase struct {
	mu        sync.Mutex // guards the fields below
	watermark int64
	sent      []string
}

func newFakeDatabase(t *testing.T) (*fakeDatabase, DB) {
	f := &fakeDatabase{}
	pool := sql.OpenDB(f)
	t.Cleanup(func() { pool.Close() })
	return f, DB{SQL: pool, Dialect: Postgres}
}

// wantSent checks what has been sent since the last check.
func (f *fakeDatabase) wantSent(t *testing.T, want string) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if got := strings.Join(f.sent, ", "); got != want {
		t.Errorf("the database got %q, want %q", got, want)
	}
	f.sent = nil
}

func (f *fakeDatabase) run(query string, args []driver.Value) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case strings.Contains(query, "guard"):
		f.sent = append(f.sent, "guard "+args[0].(string))
		token := args[2].(int64)
		if token < f.watermark {
			return stateError("LF001")
		}
		f.watermark = token
	case !strings.HasPrefix(query, "SELECT"): // pings depend on timing
		f.sent = append(f.sent, query)
	}
	return nil
}

func (f *fakeDatabase) Driver() driver.Driver                        { return nil }
func (f *fakeDatabase) Connect(context.Context) (driver.Conn, error) { return fakeConn{f}, nil }

type fakeConn struct{ db *fakeDatabase }

func (c fakeConn) Prepare(query string) (driver.Stmt, error) { return fakeStmt{c.db, query}, nil }
func (c fakeConn) Close() error                              { return nil }
func (c fakeConn) Begin() (driver.Tx, error)                 { return c, c.db.run("BEGIN", nil) }
func (c fakeConn) Commit() error                             { return c.db.run("COMMIT", nil) }
func (c fakeConn) Rollback() error                           { return c.db.run("ROLLBACK", nil) }

func (c fakeConn) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return c.Begin() }

type fakeStmt struct {
	db    *fakeDatabase
	query string
}

func (s fakeStmt) Close() error  { return nil }
func (s fakeStmt) NumInput() int { return -1 }

func (s fakeStmt) Exec(args []driver.Value) (driver.Result, error) {
	return driver.ResultNoRows, s.db.run(s.query, args)
}

func (s fakeStmt) Query(args []driver.Value) (driver.Rows, error) {
	return noRows{}, s.db.run(s.query, args)
}

type noRows struct{}

func (noRows) Columns() []string         { return nil }
func (noRows) Close() error              { return nil }
func (noRows) Next([]driver.Value) error { return io.EOF }
