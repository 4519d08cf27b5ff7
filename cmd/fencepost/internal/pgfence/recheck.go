package pgfence

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrPasswordRejected means that Recheck could not log in. A short-lived password may expire during any job.
var ErrPasswordRejected = errors.New("the database no longer accepts the password")

// Recheck fails if the login's database or a table was dropped or replaced since Raise, or has lost its protection.
func (f *Fence) Recheck(ctx context.Context) error {
	err := f.inSession(ctx, func(ctx context.Context, conn *pgconn.PgConn) error {
		var failures []error
		if f.login {
			failures = append(failures, f.recheckLogin(ctx, conn))
		}
		seen := map[string]bool{}
		for _, r := range f.resources {
			if !seen[r.table] && !conn.IsClosed() {
				failures = append(failures, f.recheckTable(ctx, conn, r))
			}
			seen[r.table] = true
		}
		return errors.Join(failures...)
	})
	if rejectsPassword(err) {
		return ErrPasswordRejected
	}
	return err
}

// rejectsPassword reports whether a host has rejected the password.
// PAM, which checks RDS's tokens, and LDAP and RADIUS share their SQLSTATE with other refusals, such as a missing role.
// Their messages may be translated, but keep the method's name.
func rejectsPassword(err error) bool {
	if hosts, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(hosts.Unwrap(), rejectsPassword)
	}
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return false
	}
	return refusal.Code == invalidPassword || refusal.Routine == "auth_failed" && passwordMethod.MatchString(refusal.Message)
}

var passwordMethod = regexp.MustCompile(`\b(PAM|LDAP|RADIUS)\b`)

const databaseQuery = "SELECT oid AS id, datname AS name FROM pg_database WHERE datname = current_database()"

func (f *Fence) recheckLogin(ctx context.Context, conn *pgconn.PgConn) error {
	database, err := queryRow(ctx, conn, f.timeout, databaseQuery)
	if err != nil {
		return fmt.Errorf("identifying the database: %w", err)
	}
	unfenced := f.checkLogin(ctx, conn)
	if database["id"] != f.databaseID {
		replaced := fmt.Errorf("database %s was replaced, so former holders may have written to it. Have the job replace a schema instead", database["name"])
		return errors.Join(replaced, unfenced)
	}
	if unfenced != nil {
		return unfenced
	}
	older, err := queryRow(ctx, conn, f.timeout, tokenQuery+" AND token < $1", strconv.FormatUint(f.token, 10))
	if err != nil {
		return fmt.Errorf("reading the login's token: %w", err)
	}
	if older != nil {
		return fmt.Errorf("the login's token went back from %d to %s, as after a restore. A former holder may connect until the next lock starts", f.token, older["token"])
	}
	return nil
}

// rememberLogin notes the token, and which database gets it.
func (f *Fence) rememberLogin(ctx context.Context, conn *pgconn.PgConn, token uint64) error {
	database, err := queryRow(ctx, conn, f.timeout, databaseQuery)
	if err != nil {
		return fmt.Errorf("identifying the database: %w", err)
	}
	f.databaseID = database["id"]
	f.token = token
	return nil
}

func (f *Fence) recheckTable(ctx context.Context, conn *pgconn.PgConn, r resource) error {
	id, err := f.tableID(ctx, conn, r)
	if err != nil {
		return err
	}
	if id != f.tableIDs[r.table] {
		return fmt.Errorf("table %s was dropped or replaced, and its triggers went with it. For such a job, use --fence-login: see docs/guide/fence-login.md", r.table)
	}
	return f.checkTable(ctx, conn, r)
}

// rememberTables notes which table each name means.
func (f *Fence) rememberTables(ctx context.Context, conn *pgconn.PgConn) error {
	f.tableIDs = map[string]string{}
	for _, r := range f.resources {
		if f.tableIDs[r.table] != "" {
			continue
		}
		id, err := f.tableID(ctx, conn, r)
		if err != nil {
			return err
		}
		f.tableIDs[r.table] = id
	}
	return nil
}

// tableID returns the table's OID, or "" if there is no such table.
func (f *Fence) tableID(ctx context.Context, conn *pgconn.PgConn, r resource) (string, error) {
	table, err := queryRow(ctx, conn, f.timeout, "SELECT to_regclass($1)::oid AS id", r.quotedTable())
	if err != nil {
		return "", fmt.Errorf("looking for table %s: %w", r.table, err)
	}
	return table["id"], nil
}
