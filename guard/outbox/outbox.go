// Package outbox carries out commands whose effects can't be undone, such as an email or a
// payment, after the database transaction that decided on them.
//
// It can't give exactly-once delivery to a receiver that ignores the key and the sequence
// number of a command. A command may arrive twice, also long after its successors: the sender
// may have been paused in the middle. A receiver that remembers the last sequence number of
// each resource, and refuses smaller or equal ones, does everything once and in order.
//
// A worker adds the command in the transaction of its business change. That checks its fencing
// token, so a worker that has lost its lease adds nothing:
//
//	err := box.DB.Do(ctx, "orders", token, func(tx *sql.Tx) error {
//		if _, err := tx.ExecContext(ctx, "UPDATE orders SET state = 'paid' WHERE id = $1", id); err != nil {
//			return err
//		}
//		return box.Add(ctx, tx, "orders", token, []byte(`{"mail":"receipt","order":7}`))
//	})
//
// One dispatcher, under a lease of its own, sends the commands of each resource in the order
// in which they were added, also under different names of the resource.
package outbox

import (
	"context"
	"database/sql"
	"embed"
	"fmt"
	"strings"

	"fencepost/guard"
)

//go:embed schema
var schemas embed.FS

// Schema returns the SQL that creates the outbox's tables. Run it once, in addition to [guard.Dialect.Schema].
func Schema(d guard.Dialect) (string, error) {
	if d == guard.MySQL { // MySQL uses MariaDB's schema, with another name for the binary collation
		text, err := Schema(guard.MariaDB)
		return strings.ReplaceAll(text, "utf8mb4_nopad_bin", "utf8mb4_0900_bin"), err
	}
	text, err := schemas.ReadFile("schema/" + string(d) + ".sql")
	if err != nil {
		return "", fmt.Errorf("there is no schema for %q: use one of %v", d, guard.Dialects())
	}
	return string(text), nil
}

// An Outbox is the table of commands in a database that are waiting to be sent.
type Outbox struct {
	DB guard.DB
}

// A Command is a message in the outbox, which a [Dispatcher] sends to its receiver.
type Command struct {
	Resource string      // as it was passed to Add
	Sequence uint64      // orders the resource's commands: later ones have greater numbers
	Key      string      // the same each time this command is sent, so that the receiver can detect duplicates
	Token    guard.Token // the token with which it was added
	Body     []byte
	Attempts int // how many attempts to send it have failed
}

// Add adds a command in a transaction that changes the resource. A *guard.RefusedError says
// that a newer token was accepted before: roll back.
func (o Outbox) Add(ctx context.Context, tx *sql.Tx, resource string, t guard.Token, body []byte) error {
	if resource == Self { // the resource that dispatchers guard, "fencepost_outbox"
		return fmt.Errorf("add a command for %s: that resource is the dispatcher's", resource)
	}
	if err := o.DB.Guard(ctx, tx, resource, t); err != nil {
		return err
	}
	sequence, err := o.nextSequence(ctx, tx, resource)
	if err != nil {
		return fmt.Errorf("number a command for %s: %w", resource, err)
	}
	if body == nil { // nil would be stored as NULL
		body = []byte{}
	}
	// The column id holds Command.Key. attempts and problem will count the failed sends, and hold the last error.
	_, err = tx.ExecContext(ctx, o.withPlaceholders("INSERT INTO fencepost_outbox (resource, sequence, id, lease, token, body, attempts, problem) VALUES (?, ?, ?, ?, ?, ?, 0, '')"),
		resource, sequence, newKey(t), t.Lease, t.Number, body)
	if err != nil {
		return fmt.Errorf("add a command for %s: %w", resource, err)
	}
	return nil
}

// Skip deletes a command that blocks its resource, so that the next command is sent. It can't stop a command that is
// being sent at that moment.
func (o Outbox) Skip(ctx context.Context, resource string, sequence uint64) error {
	r, err := o.DB.SQL.ExecContext(ctx, o.withPlaceholders("DELETE FROM fencepost_outbox WHERE resource = ? AND sequence = ?"), resource, sequence)
	if err != nil {
		return fmt.Errorf("skip command %d of %s: %w", sequence, resource, err)
	}
	if n, err := r.RowsAffected(); err == nil && n == 0 {
		return fmt.Errorf("skip command %d of %s: there is none", sequence, resource)
	}
	return nil
}

// upsert returns a statement that inserts a resource's row, or updates the row if it exists. into is the text after
// INSERT INTO, and set has the update's assignments. With two separate statements, InnoDB would lock the gap in the
// index where the row is missing, and transactions that add different resources would deadlock.
func (o Outbox) upsert(into, set string) string {
	conflict := " ON CONFLICT (resource) DO UPDATE SET "
	if o.DB.Dialect == guard.MariaDB || o.DB.Dialect == guard.MySQL {
		conflict = " ON DUPLICATE KEY UPDATE "
	}
	return o.withPlaceholders("INSERT INTO " + into + conflict + set)
}

// withPlaceholders converts a statement's ? placeholders to the dialect's syntax: $1, $2 and so on for PostgreSQL.
func (o Outbox) withPlaceholders(statement string) string {
	if o.DB.Dialect != guard.Postgres {
		return statement
	}
	var b strings.Builder
	for i, part := range strings.Split(statement, "?") {
		if i > 0 {
			fmt.Fprintf(&b, "$%d", i)
		}
		b.WriteString(part)
	}
	return b.String()
}

// A querier is a pool or a transaction.
type querier interface {
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

// queryStrings returns the only column of a query's rows.
func queryStrings(ctx context.Context, db querier, query string, args ...any) (values []string, err error) {
	rows, err := db.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var value string
		if err := rows.Scan(&value); err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, rows.Err()
}
