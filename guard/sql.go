package guard

import (
	"context"
	"database/sql"
	"embed"
	"fmt"
	"regexp"
	"strings"
)

// A Dialect is a kind of database.
type Dialect string

// The supported databases.
const (
	Postgres Dialect = "postgres"
	MariaDB  Dialect = "mariadb"
	MySQL    Dialect = "mysql"
	SQLite   Dialect = "sqlite"
)

// Dialects are all of them.
func Dialects() []Dialect { return []Dialect{Postgres, MariaDB, MySQL, SQLite} }

//go:embed schema
var schemas embed.FS

// Schema is the SQL that a database needs once, for its command line (psql, mariadb, sqlite3).
func (d Dialect) Schema() (string, error) {
	text, err := schemas.ReadFile("schema/" + string(d) + ".sql")
	if err != nil {
		return "", fmt.Errorf("there is no schema for %q: use one of %v", d, Dialects())
	}
	return string(text), nil
}

var identifier = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// Protect is the SQL after which a table can be changed only by transactions that have guarded
// the resource of the same name.
func (d Dialect) Protect(table string) (string, error) {
	if !identifier.MatchString(table) {
		return "", fmt.Errorf("%q is not a table name of letters, digits and underscores", table)
	}
	text, err := schemas.ReadFile("schema/" + string(d) + "-table.sql")
	if err != nil {
		return "", fmt.Errorf("%s can't protect a table: its triggers can't see what a transaction has done before", d)
	}
	return strings.ReplaceAll(string(text), "{table}", table), nil
}

// A DB runs transactions that are refused if their token is outdated. Its database has the
// Schema of the dialect. Those who only call [DB.Guard] can leave SQL out.
type DB struct {
	SQL     *sql.DB
	Dialect Dialect
}

// Do runs work in a transaction that changes the resource, and commits it. The error is a
// *RefusedError if a newer token was accepted before; then work was not called.
//
// Transactions that guard the same resource wait for each other. With several resources, call
// [DB.Guard] for the others before you read anything. An error of the database that
// asks for a repetition (a deadlock, a serialization failure) is returned as it is. If the
// connection breaks during the commit, nobody knows whether it was done: look before you repeat.
func (d DB) Do(ctx context.Context, resource string, t Token, work func(*sql.Tx) error) error {
	tx, err := d.SQL.BeginTx(ctx, nil)
	if err != nil {
		return fmt.Errorf("guard %s: %w", resource, err)
	}
	defer tx.Rollback() // after a commit it does nothing
	if err := d.Guard(ctx, tx, resource, t); err != nil {
		return err
	}
	if err := work(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("commit the change of %s: %w", resource, err)
	}
	return nil
}

// Fence refuses all older tokens from now on. A new holder calls it before it reads: what it
// reads afterwards can't be changed by a former holder any more.
func (d DB) Fence(ctx context.Context, resource string, t Token) error {
	return d.Do(ctx, resource, t, func(*sql.Tx) error { return nil })
}

// guards are the statements that the schemas describe.
var guards = map[Dialect]string{
	Postgres: "SELECT fencepost_guard($1, $2, $3)",
	MariaDB:  "CALL fencepost_guard(?, ?, ?)",
	MySQL:    "CALL fencepost_guard(?, ?, ?)",
	SQLite:   "INSERT INTO fencepost_guard VALUES (?, ?, ?)",
}

// Guard is the first statement of a transaction of your own that changes the resource. After an
// error, roll it back.
func (d DB) Guard(ctx context.Context, tx *sql.Tx, resource string, t Token) error {
	if err := t.validate(); err != nil {
		return fmt.Errorf("guard %s: %w", resource, err)
	}
	if guards[d.Dialect] == "" {
		return fmt.Errorf("guard %s: dialect %q is none of %v", resource, d.Dialect, Dialects())
	}
	_, err := tx.ExecContext(ctx, guards[d.Dialect], resource, t.Lease, int64(t.Number))
	if err == nil {
		return nil
	}
	for code, reason := range map[string]error{"stale_token: ": ErrStale, "wrong_lease: ": ErrWrongLease} {
		if strings.Contains(err.Error(), code) {
			tx.Rollback() // or its lock would keep us from reading
			return &RefusedError{Resource: resource, Token: t, Accepted: d.accepted(ctx, resource), Reason: reason}
		}
	}
	return fmt.Errorf("guard %s: %w", resource, err)
}

// accepted is the newest token that a resource has accepted, as far as that can be read.
func (d DB) accepted(ctx context.Context, resource string) (t Token) {
	if d.SQL == nil {
		return t
	}
	query := "SELECT lease, token FROM fencepost_watermarks WHERE resource = ?"
	if d.Dialect == Postgres {
		query = "SELECT lease, token FROM fencepost.watermarks WHERE resource = $1"
	}
	if err := d.SQL.QueryRowContext(ctx, query, resource).Scan(&t.Lease, &t.Number); err != nil {
		return Token{} // it is refused all the same
	}
	return t
}
