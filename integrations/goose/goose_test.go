package goose

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
	_ "modernc.org/sqlite"

	"fencepost/client"
	"fencepost/guard"
	"fencepost/httpapi/wire"
	"fencepost/integrations/trial"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/testpostgres"
)

func TestMain(m *testing.M) { trial.Main(m, map[string]trial.Program{"migrate": migrate}) }

// The environment of a process that migrates.
const (
	dialectVariable = "TEST_DIALECT"
	sourceVariable  = "TEST_SOURCE"
	resumeVariable  = "TEST_RESUME" // the file that the second migration waits for
	pausedVariable  = "TEST_PAUSED" // when: before or after its change
)

var drivers = map[goose.Dialect]string{goose.DialectPostgres: "pgx", goose.DialectSQLite3: "sqlite"}

var first = fstest.MapFS{"1_accounts.sql": {Data: []byte(`-- +goose Up
CREATE TABLE accounts (balance int NOT NULL);
INSERT INTO accounts VALUES (100);
`)}}

// migrate makes a table, and doubles what is in it.
func migrate(c *client.Client) error {
	dialect := goose.Dialect(os.Getenv(dialectVariable))
	db, err := sql.Open(drivers[dialect], os.Getenv(sourceVariable))
	if err != nil {
		return err
	}
	db.SetMaxOpenConns(1) // as programs with SQLite often do
	second := goose.NewGoMigration(2, &goose.GoFunc{RunTx: func(ctx context.Context, tx *sql.Tx) error {
		if os.Getenv(pausedVariable) == "before" {
			pause()
		}
		_, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance * 2")
		if os.Getenv(pausedVariable) == "after" {
			pause()
		}
		return err
	}}, nil)
	p, err := NewProvider(c, "migrations", dialect, db, first, goose.WithGoMigrations(second))
	if err != nil {
		return err
	}
	_, err = p.Up(context.Background())
	switch {
	case err == nil:
		fmt.Println("done")
	case errors.Is(err, guard.ErrStale):
		fmt.Println("failed: stale")
	default:
		fmt.Println("failed:", strings.ReplaceAll(err.Error(), "\n", " "))
	}
	return nil
}

func pause() {
	fmt.Println("migrating")
	for {
		if _, err := os.Stat(os.Getenv(resumeVariable)); err == nil {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Three processes migrate a database. The first is stopped in the middle of a migration, and goes on when
// another one has made it. The leader of the cluster is killed, too. The migration is made once.
func TestOneProcessMigrates(t *testing.T) {
	for _, test := range []struct {
		dialect goose.Dialect
		start   func(*testing.T) string
		paused  string
	}{
		{goose.DialectSQLite3, startSQLite, "before"},
		{goose.DialectPostgres, testpostgres.Start, "before"},
		// PostgreSQL ends the transaction, which has locked the table. SQLite can't do that.
		{goose.DialectPostgres, testpostgres.Start, "after"},
	} {
		dialect := test.dialect
		t.Run(string(dialect)+" paused "+test.paused+" the change", func(t *testing.T) {
			t.Parallel()
			source := test.start(t)
			db := guarded(t, dialect, source)
			resume := filepath.Join(t.TempDir(), "resume")
			c := trial.Start(t)
			p := c.Processes()
			for range 3 {
				p.Start("migrate", dialectVariable+"="+string(dialect), sourceVariable+"="+source, resumeVariable+"="+resume, pausedVariable+"="+test.paused)
			}
			stopped := p.Await("a process migrates", 0, func(l trial.Line) bool { return l.Text == "migrating" }).By
			p.Stop(stopped)
			if err := os.WriteFile(resume, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			done := func(l trial.Line) bool { return l.Text == "done" }
			c.KillLeader(func() { p.Await("another process migrates", 0, done) })
			p.Continue(stopped)
			end := p.Await("the stopped process ends", 0, func(l trial.Line) bool { return l.By == stopped && l.Text != "migrating" })
			if !strings.HasPrefix(end.Text, "failed") || dialect == goose.DialectSQLite3 && end.Text != "failed: stale" {
				t.Errorf("the stopped process (%d) has %s: %v", stopped, end.Text, p.Lines())
			}
			var balance, versions int
			if err := db.QueryRow("SELECT balance, (SELECT count(*) FROM goose_db_version WHERE version_id = 2) FROM accounts").Scan(&balance, &versions); err != nil {
				t.Fatal(err)
			}
			if balance != 200 || versions != 1 {
				t.Errorf("the balance is %d, want 200; the migration is recorded %d times, want 1", balance, versions)
			}
		})
	}
}

// Whoever calls Up would take the error for that of a migration.
func TestAFailedReleaseIsNoFailedMigration(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		migrateWithoutRelease(t, goose.DialectSQLite3, guarded(t, goose.DialectSQLite3, ":memory:"))
	})
}

// Otherwise PostgreSQL would also end the program's own transactions after ten seconds.
func TestAFailedReleaseLeavesTheConnectionAsItWas(t *testing.T) {
	t.Parallel()
	db := guarded(t, goose.DialectPostgres, testpostgres.Start(t))
	migrateWithoutRelease(t, goose.DialectPostgres, db)
	var limit string
	if err := db.QueryRow("SHOW idle_in_transaction_session_timeout").Scan(&limit); err != nil || limit != "0" {
		t.Errorf("the limit is %s afterwards, want 0: %v", limit, err)
	}
}

// migrateWithoutRelease is a migration during which the cluster stops answering.
func migrateWithoutRelease(t *testing.T, dialect goose.Dialect, db *sql.DB) {
	t.Helper()
	c := trial.Fake(t, func(call string) any {
		if call == "acquire" {
			return wire.Acquired{Name: "migrations", Token: 1, OldestToken: 1, TTLMS: 3_600_000, ExpiresInMS: 3_600_000}
		}
		return nil
	})
	p, err := NewProvider(c, "migrations", dialect, db, first)
	if err != nil {
		t.Fatal(err)
	}
	if made, err := p.Up(t.Context()); err != nil || len(made) != 1 {
		t.Errorf("%d migrations were made, want 1: %v", len(made), err)
	}
}

// guarded is a database with the schema of package guard, and one connection.
func guarded(t *testing.T, dialect goose.Dialect, source string) *sql.DB {
	t.Helper()
	db, err := sql.Open(drivers[dialect], source)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	db.SetMaxOpenConns(1) // each would have a SQLite database in memory of its own
	schema, err := dialects[dialect].Schema()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := db.Exec(schema); err != nil {
		t.Fatal(err)
	}
	return db
}

func startSQLite(t *testing.T) string {
	return "file:" + filepath.Join(t.TempDir(), "shop") + "?_pragma=busy_timeout(60000)&_pragma=journal_mode(wal)"
}
