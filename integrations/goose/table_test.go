package goose

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pressly/goose/v3"

	"fencepost/client"
	"fencepost/guard"
	"fencepost/integrations/trial"
	"fencepost/scripts/testkit/testpostgres"
)

// nothing is a migration that can run in any schema, any number of times.
func nothing() goose.ProviderOption { return goose.WithGoMigrations(goose.NewGoMigration(1, nil, nil)) }

func TestTablesAndSessions(t *testing.T) {
	t.Parallel()
	c := trial.Start(t).Client
	for dialect, start := range map[goose.Dialect]func(*testing.T) string{goose.DialectSQLite3: startSQLite, goose.DialectPostgres: testpostgres.Start} {
		t.Run(string(dialect), func(t *testing.T) {
			db := guarded(t, dialect, start(t))
			provider := func(lease, table string) *goose.Provider {
				t.Helper()
				p, err := NewProvider(c, lease, dialect, db, nil, nothing(), goose.WithTableName(table), goose.WithExcludeNames([]string{"x"}))
				if err != nil {
					t.Fatal(err)
				}
				return p
			}
			// Each row has the names of one table, and a lease of its own.
			tables := [][]string{{"goose_db_version", "GOOSE_DB_VERSION", "main.goose_db_version"}, {"Billing", `"billing"`}, {`"it's a table/1"`}, {"größe"}}
			if dialect == goose.DialectPostgres {
				execute(t, db, "CREATE SCHEMA west")
				tables[0][2] = "public.goose_db_version"
				tables = append(tables, []string{`"Billing"`}, []string{"west.goose_db_version", `WEST."goose_db_version"`}, []string{`"west.goose_db_version"`})
			}
			for _, names := range tables {
				for i, name := range names {
					if made, err := provider("/"+names[0], name).Up(t.Context()); err != nil || (len(made) == 1) != (i == 0) {
						t.Errorf("%s: %d migrations were made, %v", name, len(made), err)
					}
					if _, err := provider("another", name).Status(t.Context()); !errors.Is(err, guard.ErrWrongLease) {
						t.Errorf("%s under another lease: got %v, want ErrWrongLease", name, err)
					}
				}
			}

			db.SetMaxOpenConns(4)
			p := provider("status", "status_versions")
			var callers sync.WaitGroup
			for range 8 {
				callers.Go(func() {
					for range 5 {
						if _, err := p.Status(t.Context()); err != nil {
							t.Error(err)
						}
					}
				})
			}
			callers.Wait()
		})
	}
}

func TestBadNamesAreRefused(t *testing.T) {
	db := guarded(t, goose.DialectSQLite3, ":memory:")
	for _, table := range []string{"", "a b", "a-b", "a.b.c", "a; DROP TABLE b", `"a" b"`, "1a"} {
		if _, err := NewProvider(nil, "migrations", goose.DialectSQLite3, db, first, goose.WithTableName(table)); err == nil {
			t.Errorf("table %q was accepted", table)
		}
	}
	if _, err := NewProvider(nil, "", goose.DialectSQLite3, db, first); err == nil {
		t.Error("an empty lease name was accepted")
	}
}

func TestSchemasAndSettings(t *testing.T) {
	t.Parallel()
	c, db := trial.Start(t).Client, guarded(t, goose.DialectPostgres, testpostgres.Start(t))
	status := func(ctx context.Context, lease string) error {
		p, err := NewProvider(c, lease, goose.DialectPostgres, db, nil, nothing())
		if err == nil {
			_, err = p.Status(ctx)
		}
		return err
	}
	// This is how 0.1.0 guards the table of schema east.
	released := func() error {
		return guard.DB{SQL: db, Dialect: guard.Postgres}.Fence(t.Context(), goose.DefaultTablename, guard.Token{Lease: "east", Number: 1})
	}
	if err := released(); err != nil {
		t.Fatal(err)
	}
	for schema, limit := range map[string]string{"east": "1h", "west": "0"} {
		execute(t, db, "CREATE SCHEMA "+schema+"; SET search_path = "+schema+", public; SET idle_in_transaction_session_timeout = '"+limit+"'")
		if err := status(t.Context(), schema); err != nil {
			t.Errorf("schema %s: %v", schema, err)
		}
		if _, err := c.Acquire(t.Context(), schema, client.TTL(time.Hour), client.Wait(time.Minute)); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		if err := status(ctx, schema); err == nil {
			t.Error("goose did not wait for the lease")
		}
		cancel()
		var got string
		if err := db.QueryRow("SHOW idle_in_transaction_session_timeout").Scan(&got); err != nil || got != limit {
			t.Errorf("the connection's limit is %s afterwards, want %s: %v", got, limit, err)
		}
	}
	if err := released(); !errors.Is(err, guard.ErrStale) {
		t.Errorf("a former holder of the released version got %v, want ErrStale", err)
	}
}

// Up to PostgreSQL 14, everybody may create tables in schema public.
func TestARoleWithoutTablesGetsTheStatus(t *testing.T) {
	t.Parallel()
	c, db := trial.Start(t).Client, guarded(t, goose.DialectPostgres, testpostgres.Start(t))
	execute(t, db, "GRANT CREATE ON SCHEMA public TO PUBLIC; CREATE ROLE app; CREATE ROLE stranger")
	status := func(role string) ([]*goose.MigrationStatus, error) {
		execute(t, db, "SET ROLE "+role)
		p, err := NewProvider(c, "migrations", goose.DialectPostgres, db, first)
		if err != nil {
			t.Fatal(err)
		}
		return p.Status(t.Context())
	}
	for range 2 {
		if got, err := status("app"); err != nil || len(got) != 1 || got[0].State != goose.StatePending {
			t.Fatalf("got %v and %v, want one pending migration", got, err)
		}
	}
	if _, err := status("stranger"); err == nil || !strings.Contains(err.Error(), "may not guard") {
		t.Errorf("another role got %v, want the guard's refusal", err)
	}
}

func execute(t *testing.T, db *sql.DB, statements string) {
	t.Helper()
	if _, err := db.Exec(statements); err != nil {
		t.Fatal(err)
	}
}
