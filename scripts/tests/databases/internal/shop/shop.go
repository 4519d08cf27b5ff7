// Package shop gives a test a table of its own in a guarded database, and users with few privileges.
package shop

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

// A Store is a server as a program reaches it. Nobody but the test's set-up is a superuser:
// "keeper" owns the guard and the tables, "reader" may write nothing, and programs connect as
// a user that is named after its isolation level.
type Store struct {
	*dbserver.Server
	Port   int // of the server, or of PgBouncer
	Level  string
	tables *atomic.Int64
}

func Levels(d guard.Dialect) []string {
	switch d {
	case guard.Postgres: // its READ UNCOMMITTED is READ COMMITTED
		return []string{"read_committed", "repeatable_read", "serializable"}
	case guard.SQLite:
		return []string{"serializable"}
	}
	return []string{"read_uncommitted", "read_committed", "repeatable_read", "serializable"}
}

// In database "patient", no former holder is ended during a test. In "hasty", that takes a second.
var TakeoverTimeouts = map[string]time.Duration{"patient": time.Hour, "hasty": time.Second}

// NewStore starts a server with the users and both databases.
func NewStore(t *testing.T, d guard.Dialect) Store {
	s := dbserver.Start(t, d)
	var text string
	switch d {
	case guard.Postgres:
		text = "CREATE ROLE keeper LOGIN IN ROLE pg_signal_backend; CREATE ROLE reader LOGIN; CREATE ROLE writers;"
		for _, level := range Levels(d) {
			text += fmt.Sprintf(`CREATE ROLE %s LOGIN IN ROLE writers; ALTER ROLE %[1]s SET default_transaction_isolation = '%s';`, level, strings.ReplaceAll(level, "_", " "))
		}
		for name := range TakeoverTimeouts {
			text += fmt.Sprintf("CREATE DATABASE %s OWNER keeper; ALTER DATABASE %[1]s SET idle_in_transaction_session_timeout = '2h';", name)
		}
	case guard.MariaDB:
		text = "CREATE USER keeper, reader; GRANT CONNECTION ADMIN ON *.* TO keeper; SET GLOBAL idle_transaction_timeout = 0;"
	case guard.MySQL:
		text = "CREATE USER keeper, reader; GRANT CONNECTION_ADMIN ON *.* TO keeper; GRANT SELECT ON performance_schema.* TO keeper;"
	}
	if s.IsMySQL() {
		users := strings.Join(Levels(d), ", ")
		text += "SET GLOBAL log_bin_trust_function_creators = 1, innodb_lock_wait_timeout = 3600; CREATE USER " + users + ";"
		for name := range TakeoverTimeouts {
			text += fmt.Sprintf("CREATE DATABASE %s; GRANT ALL ON %[1]s.* TO keeper; GRANT SELECT ON %[1]s.* TO reader;", name)
		}
	}
	s.Client(text, "shop")
	for name, timeout := range TakeoverTimeouts {
		text := must.Get(d.Schema())
		if d != guard.SQLite {
			text += must.Get(d.TakeoverTimeout(timeout))
		}
		if out, err := s.Pipe("keeper", name, d.Script(text)); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		for _, procedure := range []string{"fencepost_guard", "fencepost_guard_concurrent"} {
			if s.IsMySQL() {
				s.Client(fmt.Sprintf("GRANT EXECUTE ON PROCEDURE %s TO %s; GRANT SELECT ON fencepost_watermarks TO %[2]s", procedure, strings.Join(Levels(d), ", ")), name)
			}
		}
	}
	return Store{Server: s, Port: s.Port, Level: Levels(d)[0], tables: new(atomic.Int64)}
}

// A Shop is one test's table in a store: (tenant, n), with the rows (1, 0) and (2, 0).
type Shop struct {
	Store
	T        *testing.T
	Ctx      context.Context
	Database string
	Table    string
	DB       guard.DB
	Observer *sql.DB // sees all sessions
}

func (s Store) Shop(t *testing.T, database string) *Shop {
	ctx, cancel := context.WithTimeout(t.Context(), dbserver.Patience)
	t.Cleanup(cancel)
	p := &Shop{Store: s, T: t, Ctx: ctx, Database: database, Table: fmt.Sprint("orders", s.tables.Add(1))}
	p.DB = guard.DB{SQL: p.Connect(s.Level), Dialect: s.Dialect}
	if p.Observer = p.DB.SQL; s.IsMySQL() {
		p.Observer = p.Connect("root")
	}
	p.Create("@", "(tenant int PRIMARY KEY, n int NOT NULL); INSERT INTO @ VALUES (1, 0), (2, 0)")
	return p
}

// SQL puts the table's name in place of @.
func (p *Shop) SQL(text string) string { return strings.ReplaceAll(text, "@", p.Table) }

func (p *Shop) Address(user string) string {
	source := fmt.Sprintf("%s@tcp(127.0.0.1:%d)/%s?multiStatements=true", user, p.Port, p.Database)
	isolation := "='" + strings.ReplaceAll(p.Level, "_", "-") + "'"
	switch p.Dialect {
	case guard.Postgres:
		source = fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable&default_query_exec_mode=exec", user, p.Port, p.Database)
	case guard.MariaDB:
		source += "&tx_isolation" + isolation
	case guard.MySQL:
		source += "&transaction_isolation" + isolation
	case guard.SQLite:
		source = "file:" + p.Dir + "/" + p.Database + "?_pragma=busy_timeout(120000)"
	}
	return source
}

func (p *Shop) Connect(user string) *sql.DB {
	db := must.Get(sql.Open(dbserver.Drivers[p.Dialect], p.Address(user)))
	p.T.Cleanup(func() { db.Close() })
	return db
}

// Create makes a table that programs may write.
func (p *Shop) Create(name, definition string) {
	p.T.Helper()
	text := "CREATE TABLE " + name + " " + definition + ";"
	if p.Dialect == guard.Postgres {
		text += "GRANT ALL ON " + name + " TO writers; GRANT SELECT ON " + name + " TO reader;"
	}
	p.Own(text)
	if p.IsMySQL() {
		p.Want(p.Exec(p.Observer, "GRANT SELECT, INSERT, UPDATE, DELETE ON "+name+" TO "+strings.Join(Levels(p.Dialect), ", ")), "")
	}
}

// Own runs SQL as the owner.
func (p *Shop) Own(text string) {
	p.T.Helper()
	db := p.Connect("keeper")
	defer db.Close()
	p.Want(p.Exec(db, text), "")
}

// Protect protects a table, by a column if one is given. SQLite can't.
func (p *Shop) Protect(table, column string) {
	p.T.Helper()
	if out, err := p.TryProtect(table, column); err != nil {
		p.T.Fatalf("protect %s: %v: %s", table, err, out)
	}
}

func (p *Shop) TryProtect(table, column string) (string, error) {
	if p.Dialect == guard.SQLite {
		return "", nil
	}
	text := must.Get(p.Dialect.Protect(p.SQL(table)))
	if column != "" {
		text = must.Get(p.Dialect.ProtectBy(p.SQL(table), column))
	}
	return p.Pipe("keeper", p.Database, p.Dialect.Script(text))
}

type Executor interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

func (p *Shop) Exec(on Executor, statements ...string) error {
	for _, text := range statements {
		if _, err := on.ExecContext(p.Ctx, p.SQL(text)); err != nil {
			return fmt.Errorf("%s: %w", p.SQL(text), err)
		}
	}
	return nil
}

func (p *Shop) Number(on Executor, query string) (n int) {
	p.T.Helper()
	p.Want(on.QueryRowContext(p.Ctx, p.SQL(query)).Scan(&n), "")
	return n
}

// Want fails the test unless err contains the text, or is nil for "".
func (p *Shop) Want(err error, text string) {
	p.T.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		p.T.Fatalf("got error %v, want %q", err, text)
	}
}

func (p *Shop) WantSum(want int) {
	p.T.Helper()
	if got := p.Number(p.DB.SQL, "SELECT sum(n) FROM @"); got != want {
		p.T.Fatalf("the sum is %d, want %d", got, want)
	}
}

// Call is the guard's statement, as a program without the Go package sends it.
func (p *Shop) Call(resource string, token uint64) string {
	form := "CALL fencepost_guard%s('%s', 'payroll', %d)"
	switch p.Dialect {
	case guard.Postgres:
		form = "SELECT fencepost_guard%s('%s', 'payroll', %d)"
	case guard.SQLite:
		form = "INSERT INTO fencepost_guard%.0s VALUES ('%s', 'payroll', %d)"
	}
	return fmt.Sprintf(form, map[bool]string{true: "_concurrent"}[p.DB.Concurrent], resource, token)
}

func Payroll(token uint64) guard.Token { return guard.Token{Lease: "payroll", Number: token} }

// Do runs statements in a guarded transaction of the Go package.
func (p *Shop) Do(resource string, token uint64, statements ...string) error {
	return p.DB.Do(p.Ctx, p.SQL(resource), Payroll(token), func(tx *sql.Tx) error { return p.Exec(tx, statements...) })
}

// A Session is one connection, in a transaction.
type Session struct {
	*sql.Conn
	ID int
}

// Begin starts a transaction on a connection of its own, and runs statements in it.
func (p *Shop) Begin(statements ...string) Session {
	p.T.Helper()
	c := Session{Conn: must.Get(p.Connect(p.Level).Conn(p.Ctx))}
	p.T.Cleanup(func() { c.Close() })
	p.Want(p.Exec(c, "BEGIN"), "")
	if p.Dialect == guard.Postgres {
		c.ID = p.Number(c, "SELECT pg_backend_pid()")
	} else if p.IsMySQL() {
		c.ID = p.Number(c, "SELECT CONNECTION_ID()")
	}
	p.Want(p.Exec(c, statements...), "")
	return c
}

// Waiting sends a statement, and returns once that waits in the guard.
func (p *Shop) Waiting(c Session, statement string) <-chan error {
	p.T.Helper()
	done := make(chan error, 1)
	go func() { done <- p.Exec(c, statement) }()
	query := fmt.Sprint("SELECT count(*) FROM information_schema.processlist WHERE info LIKE '%INSERT%INTO fencepost%' AND id = ", c.ID)
	if p.Dialect == guard.Postgres {
		query = fmt.Sprint("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND pid = ", c.ID)
	}
	poll.Eventually(p.T, "the guard waits", func() bool {
		if len(done) > 0 {
			p.T.Fatalf("%s did not wait: %v", statement, <-done)
		}
		return p.Dialect == guard.SQLite || p.Number(p.Observer, query) > 0
	})
	return done
}

// Retryable reports whether the database asks to repeat the transaction.
func Retryable(err error) bool { return err != nil && strings.Contains(err.Error(), "40001") }

// Statements that change one row of a shop.
const (
	AddToFirst  = "UPDATE @ SET n = n + 1 WHERE tenant = 1"
	AddToSecond = "UPDATE @ SET n = n + 1 WHERE tenant = 2"
)
