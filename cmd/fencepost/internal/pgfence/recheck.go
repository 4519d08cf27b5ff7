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

// A job can destroy its own fence, for example by dropping and recreating a table. This file detects that after the
// job has exited, by comparing the database with what Raise found.
//
// An OID is PostgreSQL's id of a table or database. One that is dropped and created again gets a new OID. queryRow
// returns a query's first row as a map from column name to text, or nil if there is no row.

// ErrPasswordRejected means that Recheck could not log in. That need not be a fault, because a short-lived password may
// expire during any job.
var ErrPasswordRejected = errors.New("the database no longer accepts the password")

// Recheck fails if the login's database or a table was dropped or replaced since Raise, or has lost its protection.
func (f *Fence) Recheck(ctx context.Context) error {
	err := f.inSession(ctx, func(ctx context.Context, conn *pgconn.PgConn) error {
		var failures []error
		if f.fencesLogin {
			failures = append(failures, f.recheckLogin(ctx, conn))
		}
		seen := map[string]bool{} // several resources, such as orders/7 and orders/8, can share a table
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

// rejectsPassword reports whether a server has rejected the password. err may join the errors of several hosts, and
// then one rejection is enough.
//
// Usually the SQLSTATE says so. But if the server checks passwords through PAM (as for the temporary passwords of
// Amazon RDS), LDAP or RADIUS, a rejection has the same SQLSTATE as other refusals, such as a missing role. It is then
// recognized by the server function that raised it, auth_failed, and by the method's name in the message. That name is
// there even if the message is translated.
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

// recheckLogin fails if, since Raise, the database was replaced, the login lost its fence, or the stored token went
// back to a lower one.
func (f *Fence) recheckLogin(ctx context.Context, conn *pgconn.PgConn) error {
	database, err := queryRow(ctx, conn, f.timeout, databaseQuery)
	if err != nil {
		return fmt.Errorf("identifying the database: %w", err)
	}
	fenceErr := f.checkLogin(ctx, conn)
	if database["id"] != f.databaseID {
		replaced := fmt.Errorf("database %s was replaced, so former holders may have written to it. Have the job replace a schema instead", database["name"])
		return errors.Join(replaced, fenceErr)
	}
	if fenceErr != nil {
		return fenceErr
	}
	// tokenQuery selects the lease's stored token. So there is a row only if that token is below the one that Raise
	// stored.
	lowerToken, err := queryRow(ctx, conn, f.timeout, tokenQuery+" AND token < $1", strconv.FormatUint(f.token, 10))
	if err != nil {
		return fmt.Errorf("reading the login's token: %w", err)
	}
	if lowerToken != nil {
		return fmt.Errorf("the login's token went back from %d to %s, as after a restore. A former holder may connect until the next lock starts", f.token, lowerToken["token"])
	}
	return nil
}

// rememberLogin saves the token and the database's OID in f, for recheckLogin.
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

// rememberTables saves the OID of each table in f, so that recheckTable can detect a replaced table.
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
