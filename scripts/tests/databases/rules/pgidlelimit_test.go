package rules

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// The guard keeps an idle limit that is longer than the takeover timeout only if its owner may end the session.
func TestLongIdleLimitStaysOnlyIfTheOwnerMayEndTheSession(t *testing.T) {
	t.Parallel()
	const kept, shortened = "2h", "1h"
	s := dbserver.Start(t, guard.Postgres)
	s.Client(`CREATE ROLE keeper LOGIN; CREATE ROLE app LOGIN; CREATE ROLE boss LOGIN SUPERUSER;
		CREATE ROLE operator LOGIN IN ROLE pg_execute_server_program;
		CREATE DATABASE shop OWNER keeper; ALTER DATABASE shop SET idle_in_transaction_session_timeout = '2h';`, "")
	script := guard.Postgres.Script(must.Get(guard.Postgres.Schema()), must.Get(guard.Postgres.TakeoverTimeout(time.Hour)))
	if out, err := s.Pipe("keeper", "shop", script+"GRANT UPDATE ON fencepost.watermarks TO PUBLIC;", "-v", "ON_ERROR_STOP=1"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	logins := []string{"keeper", "app", "operator", "boss"}
	pools := map[string]*sql.DB{}
	for _, login := range logins {
		pool := must.Get(sql.Open("pgx", fmt.Sprintf("postgres://%s@127.0.0.1:%d/shop?sslmode=disable", login, s.Port)))
		t.Cleanup(func() { pool.Close() })
		pools[login] = pool
	}
	// The sessions stay open, so each change must apply to their next call.
	for _, step := range []struct {
		change string
		want   []string // for each login
	}{
		{"SELECT", []string{kept, shortened, shortened, shortened}},
		{"GRANT pg_signal_backend TO keeper", []string{kept, kept, kept, shortened}},
		{"ALTER ROLE app SUPERUSER", []string{kept, shortened, kept, shortened}},
		{"ALTER ROLE app NOSUPERUSER; REVOKE pg_signal_backend FROM keeper", []string{kept, shortened, shortened, shortened}},
		{"GRANT app, boss TO keeper", []string{kept, kept, shortened, shortened}},
		{"ALTER ROLE keeper SUPERUSER", []string{kept, kept, kept, kept}},
	} {
		s.Client(step.change, "")
		for i, login := range logins {
			if got := idleLimitAfterGuard(t, pools[login]); got != step.want[i] {
				t.Errorf("after %s, the limit of %s is %s, want %s", step.change, login, got, step.want[i])
			}
		}
	}
}

func idleLimitAfterGuard(t *testing.T, pool *sql.DB) (limit string) {
	t.Helper()
	db := guard.DB{SQL: pool, Dialect: guard.Postgres, Concurrent: true}
	err := db.Do(t.Context(), "orders", shop.Payroll(1), func(tx *sql.Tx) error {
		return tx.QueryRow("SHOW idle_in_transaction_session_timeout").Scan(&limit)
	})
	if err != nil {
		t.Fatal(err)
	}
	return limit
}
