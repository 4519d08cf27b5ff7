package guard

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"fencepost/internal/fencing"
)

// A DB runs transactions that are refused if their token is stale. The SQL of [Dialect.Schema] must be installed in
// its database. If you only call [DB.Guard], the field SQL may be nil.
type DB struct {
	SQL     *sql.DB
	Dialect Dialect
	// Concurrent lets transactions with the same token run at the same time. A newer token
	// still waits for all of them. SQLite has one writer at a time either way.
	Concurrent bool
}

const (
	// guardRetries limits how often Do retries the guard after a serialization failure, before it calls its function
	// work.
	guardRetries = 5
	// snapshotRetries limits how often guardFresh restarts a transaction to get a newer snapshot.
	snapshotRetries = 1000
)

// Do runs work in a transaction that changes the resource, and commits it. If the resource has accepted a newer token,
// Do returns a *RefusedError without calling work. A newer holder may also terminate the database session while work
// runs. Then work is rolled back, and Do returns a *RefusedError if it can find out that cause.
//
// Transactions that guard the same resource wait for each other, and see each other's commits. With several resources,
// call [DB.Guard] for the others before you read anything.
//
// Do calls work at most once: if work ends in a deadlock or a serialization failure, that error is returned as it is.
// If the connection breaks during the commit, the outcome is unknown: check the data before you retry. Such an error is
// never a refusal.
func (d DB) Do(ctx context.Context, resource string, t Token, work func(*sql.Tx) error) error {
	tx, err := d.begin(ctx, resource, t, nil)
	for range guardRetries {
		if !isSerializationFailure(err) {
			break
		}
		// The snapshot may have missed the former holder's last commit. Fence first, so that the retry takes its snapshot
		// when the former holder can no longer commit.
		if err = d.Fence(ctx, resource, t); err == nil {
			tx, err = d.begin(ctx, resource, t, nil)
		}
	}
	if err != nil {
		return err
	}
	defer tx.rollback() // after a commit it does nothing
	if err := work(tx.Tx); err != nil {
		return tx.abort(ctx, err)
	}
	return tx.commit(ctx)
}

// Fence makes the resource refuse all tokens older than t from now on. A new holder calls it before it reads, so
// that no former holder can change what it has read.
func (d DB) Fence(ctx context.Context, resource string, t Token) error {
	tx, err := d.begin(ctx, resource, t, d.fenceOptions())
	if err != nil {
		return err
	}
	return tx.commit(ctx)
}

// fenceOptions returns the options for a transaction that only calls the guard.
func (d DB) fenceOptions() *sql.TxOptions {
	if d.Dialect == Postgres {
		return &sql.TxOptions{Isolation: sql.LevelReadCommitted} // which has no serialization failures
	}
	return nil
}

// begin starts a guarded transaction. With nil options, it has the database's default isolation level.
func (d DB) begin(ctx context.Context, resource string, t Token, options *sql.TxOptions) (*transaction, error) {
	tx := &transaction{db: d, resource: resource, token: t}
	if err := tx.begin(ctx, options); err != nil {
		return nil, fmt.Errorf("guard %s: %w", resource, withCancelCause(ctx, err))
	}
	if err := d.guard(ctx, tx, true); err != nil { // true: tx has run no statement yet
		tx.rollback()
		return nil, err
	}
	return tx, nil
}

// isSerializationFailure reports whether err has SQLSTATE 40001. It knows the errors of pgx, lib/pq and
// go-sql-driver/mysql.
func isSerializationFailure(err error) bool {
	var state interface{ SQLState() string }
	if errors.As(err, &state) {
		return state.SQLState() == "40001"
	}
	return err != nil && strings.Contains(err.Error(), "Error 1213 (40001)")
}

// refusalCode matches the code that starts the SQL guard's error message. Only the first match counts, because the
// names later in the message may contain another code.
var refusalCode = regexp.MustCompile(`(stale_token|wrong_lease|permission denied): `)

// Guard checks the token in a transaction that you have begun yourself. Call it as the transaction's first
// statement, and roll back after an error. Above READ COMMITTED, PostgreSQL may answer a new token with a
// serialization failure: retry, or call [DB.Fence] before you begin.
func (d DB) Guard(ctx context.Context, tx *sql.Tx, resource string, t Token) error {
	// false: the caller may have run statements in tx, so it must not be restarted.
	return d.guard(ctx, &transaction{Tx: tx, db: d, resource: resource, token: t}, false)
}

// guard implements Guard. With mayRestart, tx has run no statement yet, and may be restarted to get a newer snapshot.
func (d DB) guard(ctx context.Context, tx *transaction, mayRestart bool) error {
	resource, t := tx.resource, tx.token
	if err := t.validate(); err != nil {
		return fmt.Errorf("guard %s: %w", resource, err)
	}
	err := d.callGuard(ctx, tx, mayRestart)
	if err == nil {
		return nil
	}
	if reason := refusalOfCall(err); reason != nil {
		tx.rollback() // the transaction's lock could block the read of the watermark below
		refused := &RefusedError{Resource: resource, Token: t, Reason: reason}
		// Report the watermark only if it explains the refusal.
		if accepted := d.watermarkOrZero(ctx, resource); checkToken(resource, accepted, t) != nil {
			refused.Accepted = accepted
		}
		return refused
	}
	err = fmt.Errorf("guard %s: %w", resource, err)
	// A new holder may have terminated the session. abort finds that out on another connection, and then adds the
	// refusal.
	if d.SQL != nil && d.Dialect != SQLite && fencing.MayHaveEndedSession(err) {
		return tx.abort(ctx, err)
	}
	return withCancelCause(ctx, err)
}

// refusalOfCall returns ErrStale or ErrWrongLease if the call of the SQL guard was refused, and otherwise nil. If
// the driver's error has no SQLSTATE, it goes by the message.
func refusalOfCall(err error) error {
	code := refusalCode.FindStringSubmatch(err.Error())
	state := fencing.SQLState(err)
	switch {
	case state == fencing.StaleToken, state == "" && code != nil && code[1] == "stale_token":
		return ErrStale
	case state == fencing.WrongLease, state == "" && code != nil && code[1] == "wrong_lease":
		return ErrWrongLease
	}
	return nil
}

// callGuard sends the guard's statement, and returns the driver's error.
func (d DB) callGuard(ctx context.Context, tx *transaction, mayRestart bool) error {
	call, err := d.guardStatement(ctx, tx.Tx, mayRestart)
	if err != nil {
		return err
	}
	args := []any{tx.resource, tx.token.Lease, int64(tx.token.Number)}
	switch {
	case call == freshCall:
		return guardFresh(ctx, tx, args)
	case d.Dialect == Postgres:
		return tx.QueryRowContext(ctx, call+withTransactionID, args...).Scan(new(any), &tx.id)
	}
	_, err = tx.ExecContext(ctx, call, args...)
	return err
}

// withTransactionID is appended to the guard's SELECT in PostgreSQL, to get the transaction's id in the same round
// trip. With that id, the outcome of an interrupted commit can be looked up.
const withTransactionID = ", pg_catalog.txid_current()"

// freshCall calls the guard, and returns false if the transaction's snapshot is outdated. See guardFresh.
const freshCall = "SELECT fencepost.guard_fresh($1, $2, $3)"

// guardFresh calls the guard, and restarts the PostgreSQL transaction until its snapshot includes the last commit
// made with the same token. Above READ COMMITTED, a transaction takes its snapshot before it waits for the guard's
// lock, so it can miss that commit.
func guardFresh(ctx context.Context, tx *transaction, args []any) error {
	for range snapshotRetries {
		var fresh bool
		if err := tx.QueryRowContext(ctx, freshCall+withTransactionID, args...).Scan(&fresh, &tx.id); err != nil || fresh {
			return err
		}
		if _, err := tx.ExecContext(ctx, "ROLLBACK AND CHAIN"); err != nil { // rolls back, and begins a new transaction
			return err
		}
	}
	return fmt.Errorf("%d other transactions of this token went first: use fewer connections, or READ COMMITTED", snapshotRetries)
}

// guardStatement returns the SQL statement that guards a resource. It chooses freshCall only with mayRestart, because
// that call may need a restart of the transaction.
func (d DB) guardStatement(ctx context.Context, tx *sql.Tx, mayRestart bool) (string, error) {
	name := "fencepost_guard"
	if d.Concurrent {
		name += "_concurrent"
	}
	switch d.Dialect {
	case Postgres:
		// Find out which functions are installed. fencepost.guard is preferred to fencepost_guard because it works with
		// every search_path, but a database that version 0.1.0 has set up lacks it.
		var hasQualifiedGuard, hasGuardFresh bool
		err := tx.QueryRowContext(ctx, "SELECT pg_catalog.to_regproc('fencepost.guard') IS NOT NULL, pg_catalog.to_regproc('fencepost.guard_fresh') IS NOT NULL").
			Scan(&hasQualifiedGuard, &hasGuardFresh)
		if hasGuardFresh && mayRestart && !d.Concurrent {
			return freshCall, nil
		}
		if hasQualifiedGuard {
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

// watermarkOrZero returns the resource's watermark, or the zero Token if it can't be read.
func (d DB) watermarkOrZero(ctx context.Context, resource string) (t Token) {
	if d.SQL == nil {
		return t
	}
	if d.Dialect == MariaDB || d.Dialect == MySQL {
		lease, number, err := fencing.InnoDBWatermark(ctx, d.SQL, resource)
		if err != nil {
			return Token{}
		}
		return Token{Lease: lease, Number: number}
	}
	queries := []string{"SELECT lease, token FROM fencepost_watermarks WHERE resource = ?"}
	if d.Dialect == Postgres {
		queries = []string{
			// fencepost.resolve maps all names of a protected table, such as orders and public.orders, to one resource.
			"SELECT lease, token FROM fencepost.watermarks WHERE resource = fencepost.resolve($1, current_schemas(false))",
			"SELECT lease, token FROM fencepost.watermarks WHERE resource = $1", // the schema of 0.1.0
		}
	}
	for _, query := range queries {
		if d.SQL.QueryRowContext(ctx, query, resource).Scan(&t.Lease, &t.Number) == nil {
			return t
		}
	}
	return Token{} // a refusal is valid without the watermark
}
