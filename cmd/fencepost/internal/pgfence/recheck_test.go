package pgfence

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// The refusals are those of PostgreSQL's auth.c and miscinit.c.
func TestOnlyARejectedPasswordIsExcused(t *testing.T) {
	otherHost := connectError{err: &pgconn.PgError{Code: "57P03", Message: "the database system is starting up"}}
	for _, test := range []struct {
		code, routine, message string
		want                   bool
	}{
		{"28P01", "auth_failed", `password authentication failed for user "jobs"`, true},
		{"28000", "auth_failed", `PAM authentication failed for user "jobs"`, true},
		{"28000", "auth_failed", `LDAP-Authentifizierung für Benutzer »jobs« fehlgeschlagen`, true},
		{"28000", "auth_failed", `certificate authentication failed for user "jobs"`, false},
		{"28000", "InitializeSessionUserId", `role "PAM" does not exist`, false},
	} {
		refusal := connectError{err: &pgconn.PgError{Code: test.code, Routine: test.routine, Message: test.message}}
		if got := rejectsPassword(errors.Join(otherHost, refusal)); got != test.want {
			t.Errorf("%s: got %v, want %v", test.message, got, test.want)
		}
	}
}
