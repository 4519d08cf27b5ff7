package databases

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
)

// A store is a server as a program reaches it. Nobody but the test's set-up is a superuser:
// "keeper" owns the guard and the tables, "reader" may write nothing, and programs connect as
// a user that is named after its isolation level.
type store struct {
	*server
	port   int // of the server, or of PgBouncer
	level  string
	tables *atomic.Int64
}

func levels(d guard.Dialect) []string {
	switch d {
	case guard.Postgres: // its READ UNCOMMITTED is READ COMMITTED
		return []string{"read_committed", "repeatable_read", "serializable"}
	case guard.SQLite:
		return []string{"serializable"}
	}
	return []string{"read_uncommitted", "read_committed", "repeatable_read", "serializable"}
}

// In database "patient", no former holder is ended during a test. In "hasty", that takes a second.
var takeoverTimeouts = map[string]time.Duration{"patient": time.Hour, "hasty": time.Second}

// newStore starts a server with the users and both databases.
func newStore(t *testing.T, d guard.Dialect) store {
	s := start(t, d)
	var text string
	switch d {
	case guard.Postgres:
		text = "CREATE ROLE keeper LOGIN IN ROLE pg_signal_backend; CREATE ROLE reader LOGIN; CREATE ROLE writers;"
		for _, level := range levels(d) {
			text += fmt.Sprintf(`CREATE ROLE %s LOGIN IN ROLE writers; ALTER ROLE %[1]s SET default_transaction_isolation = '%s';`, level, strings.ReplaceAll(level, "_", " "))
		}
		for name := range takeoverTimeouts {
			text += fmt.Sprintf("CREATE DATABASE %s OWNER keeper; ALTER DATABASE %[1]s SET idle_in_transaction_session_timeout = '2h';", name)
		}
	case guard.MariaDB:
		text = "CREATE USER keeper, reader; GRANT CONNECTION ADMIN ON *.* TO keeper; SET GLOBAL idle_transaction_timeout = 0;"
	case guard.MySQL:
		text = "CREATE USER keeper, reader; GRANT CONNECTION_ADMIN ON *.* TO keeper; GRANT SELECT ON performance_schema.* TO keeper;"
	}
	if s.isMySQL() {
		users := strings.Join(levels(d), ", ")
		text += "SET GLOBAL log_bin_trust_function_creators = 1, innodb_lock_wait_timeout = 3600; CREATE USER " + users + ";"
		for name := range takeoverTimeouts {
			text += fmt.Sprintf("CREATE DATABASE %s; GRANT ALL ON %[1]s.* TO keeper; GRANT SELECT ON %[1]s.* TO reader;", name)
		}
	}
	s.client(text, "shop")
	for name, timeout := range takeoverTimeouts {
		text := must(d.Schema())
		if d != guard.SQLite {
			text += must(d.TakeoverTimeout(timeout))
		}
		if out, err := s.pipe("keeper", name, d.Script(text)); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		for _, procedure := range []string{"fencepost_guard", "fencepost_guard_concurrent"} {
			if s.isMySQL() {
				s.client(fmt.Sprintf("GRANT EXECUTE ON PROCEDURE %s TO %s; GRANT SELECT ON fencepost_watermarks TO %[2]s", procedure, strings.Join(levels(d), ", ")), name)
			}
		}
	}
	return store{server: s, port: s.port, level: levels(d)[0], tables: new(atomic.Int64)}
}

// A shop is one test's table in a store: (tenant, n), with the rows (1, 0) and (2, 0).
type shop struct {
	store
	t        *testing.T
	ctx      context.Context
	database string
	table    string
	db       guard.DB
	observer *sql.DB // sees all sessions
}

func (s store) shop(t *testing.T, database string) *shop {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	p := &shop{store: s, t: t, ctx: ctx, database: database, table: fmt.Sprint("orders", s.tables.Add(1))}
	p.db = guard.DB{SQL: p.connect(s.level), Dialect: s.dialect}
	if p.observer = p.db.SQL; s.isMySQL() {
		p.observer = p.connect("root")
	}
	p.create("@", "(tenant int PRIMARY KEY, n int NOT NULL); INSERT INTO @ VALUES (1, 0), (2, 0)")
	return p
}

// sql puts the table's name in place of @.
func (p *shop) sql(text string) string { return strings.ReplaceAll(text, "@", p.table) }

func (p *shop) address(user string) string {
	source := fmt.Sprintf("%s@tcp(127.0.0.1:%d)/%s?multiStatements=true", user, p.port, p.database)
	isolation := "='" + strings.ReplaceAll(p.level, "_", "-") + "'"
	switch p.dialect {
	case guard.Postgres:
		source = fmt.Sprintf("postgres://%s@127.0.0.1:%d/%s?sslmode=disable&default_query_exec_mode=exec", user, p.port, p.database)
	case guard.MariaDB:
		source += "&tx_isolation" + isolation
	case guard.MySQL:
		source += "&transaction_isolation" + isolation
	case guard.SQLite:
		source = "file:" + p.dir + "/" + p.database + "?_pragma=busy_timeout(120000)"
	}
	return source
}

func (p *shop) connect(user string) *sql.DB {
	db := must(sql.Open(drivers[p.dialect], p.address(user)))
	p.t.Cleanup(func() { db.Close() })
	return db
}

// create makes a table that programs may write.
func (p *shop) create(name, definition string) {
	p.t.Helper()
	text := "CREATE TABLE " + name + " " + definition + ";"
	if p.dialect == guard.Postgres {
		text += "GRANT ALL ON " + name + " TO writers; GRANT SELECT ON " + name + " TO reader;"
	}
	p.own(text)
	if p.isMySQL() {
		p.want(p.exec(p.observer, "GRANT SELECT, INSERT, UPDATE, DELETE ON "+name+" TO "+strings.Join(levels(p.dialect), ", ")), "")
	}
}

// own runs SQL as the owner.
func (p *shop) own(text string) {
	p.t.Helper()
	db := p.connect("keeper")
	defer db.Close()
	p.want(p.exec(db, text), "")
}

// protect protects a table, by a column if one is given. SQLite can't.
func (p *shop) protect(table, column string) {
	p.t.Helper()
	if out, err := p.tryProtect(table, column); err != nil {
		p.t.Fatalf("protect %s: %v: %s", table, err, out)
	}
}

func (p *shop) tryProtect(table, column string) (string, error) {
	if p.dialect == guard.SQLite {
		return "", nil
	}
	text := must(p.dialect.Protect(p.sql(table)))
	if column != "" {
		text = must(p.dialect.ProtectBy(p.sql(table), column))
	}
	return p.pipe("keeper", p.database, p.dialect.Script(text))
}

type executor interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

func (p *shop) exec(on executor, statements ...string) error {
	for _, text := range statements {
		if _, err := on.ExecContext(p.ctx, p.sql(text)); err != nil {
			return fmt.Errorf("%s: %w", p.sql(text), err)
		}
	}
	return nil
}

func (p *shop) number(on executor, query string) (n int) {
	p.t.Helper()
	p.want(on.QueryRowContext(p.ctx, p.sql(query)).Scan(&n), "")
	return n
}

// want fails the test unless err contains the text, or is nil for "".
func (p *shop) want(err error, text string) {
	p.t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		p.t.Fatalf("got error %v, want %q", err, text)
	}
}

func (p *shop) wantSum(want int) {
	p.t.Helper()
	if got := p.number(p.db.SQL, "SELECT sum(n) FROM @"); got != want {
		p.t.Fatalf("the sum is %d, want %d", got, want)
	}
}

// call is the guard's statement, as a program without the Go package sends it.
func (p *shop) call(resource string, token uint64) string {
	form := "CALL fencepost_guard%s('%s', 'payroll', %d)"
	switch p.dialect {
	case guard.Postgres:
		form = "SELECT fencepost_guard%s('%s', 'payroll', %d)"
	case guard.SQLite:
		form = "INSERT INTO fencepost_guard%.0s VALUES ('%s', 'payroll', %d)"
	}
	return fmt.Sprintf(form, map[bool]string{true: "_concurrent"}[p.db.Concurrent], resource, token)
}

func payroll(token uint64) guard.Token { return guard.Token{Lease: "payroll", Number: token} }

// do runs statements in a guarded transaction of the Go package.
func (p *shop) do(resource string, token uint64, statements ...string) error {
	return p.db.Do(p.ctx, p.sql(resource), payroll(token), func(tx *sql.Tx) error { return p.exec(tx, statements...) })
}

// A session is one connection, in a transaction.
type session struct {
	*sql.Conn
	id int
}

// begin starts a transaction on a connection of its own, and runs statements in it.
func (p *shop) begin(statements ...string) session {
	p.t.Helper()
	c := session{Conn: must(p.connect(p.level).Conn(p.ctx))}
	p.t.Cleanup(func() { c.Close() })
	p.want(p.exec(c, "BEGIN"), "")
	if p.dialect == guard.Postgres {
		c.id = p.number(c, "SELECT pg_backend_pid()")
	} else if p.isMySQL() {
		c.id = p.number(c, "SELECT CONNECTION_ID()")
	}
	p.want(p.exec(c, statements...), "")
	return c
}

// waiting sends a statement, and returns once that waits in the guard.
func (p *shop) waiting(c session, statement string) <-chan error {
	p.t.Helper()
	done := make(chan error, 1)
	go func() { done <- p.exec(c, statement) }()
	query := fmt.Sprint("SELECT count(*) FROM information_schema.processlist WHERE info LIKE '%INSERT%INTO fencepost%' AND id = ", c.id)
	if p.dialect == guard.Postgres {
		query = fmt.Sprint("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND pid = ", c.id)
	}
	poll.Eventually(p.t, "the guard waits", func() bool {
		if len(done) > 0 {
			p.t.Fatalf("%s did not wait: %v", statement, <-done)
		}
		return p.dialect == guard.SQLite || p.number(p.observer, query) > 0
	})
	return done
}

// retryable reports whether the database asks to repeat the transaction.
func retryable(err error) bool { return err != nil && strings.Contains(err.Error(), "40001") }
