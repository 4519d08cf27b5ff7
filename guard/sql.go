package guard

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// A DB runs transactions that are refused if their token is outdated. Its database has the
// Schema of the dialect. Those who only call [DB.Guard] can leave SQL out.
type DB struct {
	SQL     *sql.DB
	Dialect Dialect
	// Concurrent lets transactions with the same token run at the same time. A newer token
	// still waits for all of them. SQLite has one writer at a time either way.
	Concurrent bool
}

const (
	// guardRetries limits how often Do repeats a guard that failed before work was called.
	guardRetries = 5
	// snapshotRetries limits how often Do lets another transaction of its token go first.
	snapshotRetries = 1000
)

// Do runs work in a transaction that changes the resource, and commits it. The error is a
// *RefusedError if a newer token was accepted before; then work was not called.
//
// Transactions that guard the same resource wait for each other, and see each other's commits.
// With several resources, call [DB.Guard] for the others before you read anything. Do calls work at
// most once: if it ends in a deadlock or a serialization failure, that error is returned as it is.
// If the connection breaks during the commit, nobody knows whether it was done: look before you repeat.
func (d DB) Do(ctx context.Context, resource string, t Token, work func(*sql.Tx) error) error {
	tx, err := d.begin(ctx, resource, t, nil)
	for range guardRetries {
		if !isSerializationFailure(err) {
			break
		}
		// The snapshot may miss the former holder's last commit. The next one is taken behind the fence.
		if err = d.Fence(ctx, resource, t); err == nil {
			tx, err = d.begin(ctx, resource, t, nil)
		}
	}
	if err != nil {
		return err
	}
	defer tx.Rollback() // after a commit it does nothing
	if err := work(tx); err != nil {
		return err
	}
	return commit(tx, resource)
}

// Fence refuses all older tokens from now on. A new holder calls it before it reads: what it
// reads afterwards can't be changed by a former holder any more.
func (d DB) Fence(ctx context.Context, resource string, t Token) error {
	var options sql.TxOptions
	if d.Dialect == Postgres {
		options.Isolation = sql.LevelReadCommitted // which has no serialization failures
	}
	tx, err := d.begin(ctx, resource, t, &options)
	if err != nil {
		return err
	}
	return commit(tx, resource)
}

// begin starts a guarded transaction.
func (d DB) begin(ctx context.Context, resource string, t Token, options *sql.TxOptions) (*sql.Tx, error) {
	tx, err := d.SQL.BeginTx(ctx, options)
	if err != nil {
		return nil, fmt.Errorf("guard %s: %w", resource, err)
	}
	if err := d.guard(ctx, tx, resource, t, true); err != nil {
		tx.Rollback()
		return nil, err
	}
	return tx, nil
}

func commit(tx *sql.Tx, resource string) error {
	if err := tx.Commit(); err != nil {
		return fmt.Errorf("commit the change of %s: %w", resource, err)
	}
	return nil
}

// isSerializationFailure recognizes the errors of pgx, lib/pq and go-sql-driver/mysql.
func isSerializationFailure(err error) bool {
	var state interface{ SQLState() string }
	if errors.As(err, &state) {
		return state.SQLState() == "40001"
	}
	return err != nil && strings.Contains(err.Error(), "Error 1213 (40001)")
}

// refusal finds the code that starts the database's message. Names come later, and may contain another.
var refusal = regexp.MustCompile(`(stale_token|wrong_lease|permission denied): `)

// Guard is the first statement of a transaction of your own that changes the resource. After an
// error, roll it back. Above READ COMMITTED, PostgreSQL may answer a new token with a serialization
// failure: retry, or call [DB.Fence] before you begin.
func (d DB) Guard(ctx context.Context, tx *sql.Tx, resource string, t Token) error {
	return d.guard(ctx, tx, resource, t, false)
}

// guard is Guard. If tx is empty, it may restart it for a newer snapshot.
func (d DB) guard(ctx context.Context, tx *sql.Tx, resource string, t Token, empty bool) error {
	if err := t.validate(); err != nil {
		return fmt.Errorf("guard %s: %w", resource, err)
	}
	call, err := d.call(ctx, tx, empty)
	if err != nil {
		return fmt.Errorf("guard %s: %w", resource, err)
	}
	if call == freshCall {
		err = guardFresh(ctx, tx, resource, t)
	} else {
		_, err = tx.ExecContext(ctx, call, resource, t.Lease, int64(t.Number))
	}
	if err == nil {
		return nil
	}
	code := refusal.FindStringSubmatch(err.Error())
	if code == nil || code[1] == "permission denied" {
		return fmt.Errorf("guard %s: %w", resource, err)
	}
	refused := &RefusedError{Resource: resource, Token: t, Reason: ErrStale}
	if code[1] == "wrong_lease" {
		refused.Reason = ErrWrongLease
	}
	tx.Rollback() // or its lock would keep us from reading
	if accepted := d.accepted(ctx, resource); check(resource, accepted, t) != nil {
		refused.Accepted = accepted
	}
	return refused
}

const freshCall = "SELECT fencepost.guard_fresh($1, $2, $3)"

// guardFresh restarts a PostgreSQL transaction until its snapshot has the token's last commit.
func guardFresh(ctx context.Context, tx *sql.Tx, resource string, t Token) error {
	for range snapshotRetries {
		var fresh bool
		if err := tx.QueryRowContext(ctx, freshCall, resource, t.Lease, int64(t.Number)).Scan(&fresh); err != nil || fresh {
			return err
		}
		if _, err := tx.ExecContext(ctx, "ROLLBACK AND CHAIN"); err != nil {
			return err
		}
	}
	return fmt.Errorf("%d other transactions of this token went first: use fewer connections, or READ COMMITTED", snapshotRetries)
}

// call is the statement that guards a resource.
func (d DB) call(ctx context.Context, tx *sql.Tx, empty bool) (string, error) {
	name := "fencepost_guard"
	if d.Concurrent {
		name += "_concurrent"
	}
	switch d.Dialect {
	case Postgres:
		// The qualified name works with every search_path, but the schema of 0.1.0 lacks it.
		var qualified, fresh bool
		err := tx.QueryRowContext(ctx, "SELECT pg_catalog.to_regproc('fencepost.guard') IS NOT NULL, pg_catalog.to_regproc('fencepost.guard_fresh') IS NOT NULL").
			Scan(&qualified, &fresh)
		if fresh && empty && !d.Concurrent {
			return freshCall, nil
		}
		if qualified {
			return fmt.Sprintf("SELECT fencepost.guard($1, $2, $3, %t)", d.Concurrent), nil
		}
		return "SELECT " + name + "($1, $2, $3)", err
	case MariaDB, MySQL:
		return "CALL " + name + "(?, ?, ?)", nil
	case SQLite:
		return "INSERT INTO fencepost_guard VALUES (?, ?, ?)", nil
	}
	return "", fmt.Errorf("dialect %q is none of %v", d.Dialect, Dialects())
}

// accepted is the newest token that a resource has accepted, as far as that can be read.
func (d DB) accepted(ctx context.Context, resource string) (t Token) {
	if d.SQL == nil {
		return t
	}
	queries := []string{"SELECT lease, token FROM fencepost_watermarks WHERE resource = ?"}
	if d.Dialect == Postgres {
		queries = []string{
			"SELECT lease, token FROM fencepost.watermarks WHERE resource = fencepost.resolve($1, current_schemas(false))",
			"SELECT lease, token FROM fencepost.watermarks WHERE resource = $1", // the schema of 0.1.0
		}
	}
	for _, query := range queries {
		if d.SQL.QueryRowContext(ctx, query, resource).Scan(&t.Lease, &t.Number) == nil {
			return t
		}
	}
	return Token{} // it is refused all the same
}
