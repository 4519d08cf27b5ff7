package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// This file stores the results of a dispatcher's sends. A run is one call of Dispatcher.Run, and Self is the resource
// that dispatchers guard, so that a superseded dispatcher can change nothing.

const (
	// recordTimeout is how long a dispatcher tries to store the result of a send, with recordPause between attempts.
	recordTimeout = 10 * time.Second
	recordPause   = 20 * time.Millisecond
)

var errNotDeleted = errors.New("DELETE left the row in place: check the table's row security policies and triggers")

// runGuarded runs change in a transaction that is guarded by the dispatcher's token. It retries for up to
// recordTimeout, even after ctx is done: if a sent command stayed in the table, the next dispatcher would send it
// again.
func (r *run) runGuarded(ctx context.Context, change func(context.Context, *sql.Tx) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
	defer cancel()
	var last error
	for {
		err := r.DB.Do(ctx, Self, r.token, func(tx *sql.Tx) error { return change(ctx, tx) })
		// A retry can't cure a refused token, a missing privilege, or a row that DELETE leaves in place.
		if err == nil || isTokenRefusal(err) || lacksPrivilege(err) || errors.Is(err, errNotDeleted) {
			return err
		}
		if last == nil || ctx.Err() == nil { // the timeout must not hide the database's error
			last = err
		}
		select {
		case <-ctx.Done():
			return last
		case <-time.After(recordPause):
		}
	}
}

// remove deletes a command that was sent, and stores its token as the resource's last sent token. A later command with
// an older token can then be recognized as having bypassed the guard.
func (o Outbox) remove(ctx context.Context, tx *sql.Tx, c Command) error {
	const row = " FROM fencepost_outbox WHERE resource = ? AND sequence = ?"
	result, err := tx.ExecContext(ctx, o.withPlaceholders("DELETE"+row), c.Resource, c.Sequence)
	if err != nil {
		return err
	}
	if deleted, err := result.RowsAffected(); err == nil && deleted == 0 { // fine if Skip has deleted the row first
		var left int
		if err := tx.QueryRowContext(ctx, o.withPlaceholders("SELECT count(*)"+row), c.Resource, c.Sequence).Scan(&left); err != nil {
			return err
		}
		if left > 0 {
			return errNotDeleted
		}
	}
	_, err = tx.ExecContext(ctx, o.upsert("fencepost_outbox_sent (resource, lease, token) VALUES (?, ?, ?)", "lease = ?, token = ?"),
		c.Resource, c.Token.Lease, c.Token.Number, c.Token.Lease, c.Token.Number)
	return err
}

// storeProblem counts a failed attempt, and stores its error as text that every database accepts.
func (o Outbox) storeProblem(ctx context.Context, tx *sql.Tx, c Command, problem error) error {
	text := fmt.Sprintf("%.1000s", problem)
	text = strings.ReplaceAll(text, "\x00", "?")
	text = strings.ToValidUTF8(text, "?")
	_, err := tx.ExecContext(ctx, o.withPlaceholders("UPDATE fencepost_outbox SET attempts = attempts + 1, problem = ? WHERE resource = ? AND sequence = ?"),
		text, c.Resource, c.Sequence)
	return err
}

// checkPermissions fails if the dispatcher lacks the privileges to remove the commands that it sends. As a trial, it
// removes a command that can't exist, and rolls back. It ignores other errors, which may be temporary.
func (r *run) checkPermissions(ctx context.Context) error {
	rollBack := errors.New("roll back")
	err := r.DB.Do(ctx, Self, r.token, func(tx *sql.Tx) error {
		return cmp.Or(r.remove(ctx, tx, Command{Resource: Self, Token: r.token}), rollBack)
	})
	if lacksPrivilege(err) {
		return fmt.Errorf("the dispatcher can't remove the commands that it sends: grant it SELECT, UPDATE and DELETE on fencepost_outbox, "+
			"and SELECT, INSERT and UPDATE on fencepost_outbox_sent: %w", err)
	}
	return nil
}

// mysqlDenied matches go-sql-driver/mysql's errors for denied access to a database, table, column or procedure.
var mysqlDenied = regexp.MustCompile(`Error (1044|1142|1143|1370)\b`)

// lacksPrivilege reports whether the database's user lacks a privilege.
func lacksPrivilege(err error) bool {
	var state interface{ SQLState() string }
	if errors.As(err, &state) {
		return state.SQLState() == "42501" // PostgreSQL's insufficient_privilege
	}
	return err != nil && mysqlDenied.MatchString(err.Error())
}
