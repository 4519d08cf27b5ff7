package outbox

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	"fencepost/guard"
)

// A resource can have several names, such as orders and public.orders. A command keeps the name under which it was
// added, because receivers route and deduplicate by it. So a resource has one queue for each name, and this file
// keeps the commands in order across those queues. The dispatcher merges them by token, and then by sequence number.
// The token comes first, because versions up to 0.3.0 number each name's commands separately.

// nextSequence returns the sequence number for a new command under name. There is a counter for name, and one for the
// resource's main name, under which the guard keeps its watermark. nextSequence raises both to the new number, so that
// it exceeds those of earlier commands under either name. The counters' rows stay locked until tx ends, so the numbers
// are in commit order.
func (o Outbox) nextSequence(ctx context.Context, tx *sql.Tx, name string) (uint64, error) {
	mainName, err := o.mainName(ctx, tx, name)
	if err != nil {
		return 0, err
	}
	mainCount, err := o.increment(ctx, tx, mainName)
	if err != nil || mainName == name {
		return mainCount, err
	}
	ownCount, err := o.increment(ctx, tx, name)
	if err != nil || ownCount == mainCount {
		return ownCount, err
	}
	// The two counters differ. Take the greater number, and raise the counter that is behind to it.
	behind := name
	if mainCount < ownCount {
		behind = mainName
	}
	sequence := max(ownCount, mainCount)
	_, err = tx.ExecContext(ctx, o.upsert("fencepost_outbox_resources (resource, added) VALUES (?, 0)", "added = ?"), behind, sequence)
	return sequence, err
}

// increment raises the counter of a name, and returns it.
// The counter is the column "added". upsert builds a statement that inserts the row, or updates it if it exists.
func (o Outbox) increment(ctx context.Context, tx *sql.Tx, name string) (added uint64, err error) {
	upsert := o.upsert("fencepost_outbox_resources (resource, added) VALUES (?, 1)", "added = fencepost_outbox_resources.added + 1")
	if o.DB.Dialect == guard.Postgres { // under SERIALIZABLE, a SELECT would conflict with other resources
		err = tx.QueryRowContext(ctx, upsert+" RETURNING added", name).Scan(&added)
	} else if _, err = tx.ExecContext(ctx, upsert, name); err == nil {
		err = tx.QueryRowContext(ctx, "SELECT added FROM fencepost_outbox_resources WHERE resource = ?", name).Scan(&added)
	}
	return added, err
}

// nameAhead returns another name of c's resource whose oldest command must be sent before c, or "".
// It runs after c was read, so it sees every command that was committed before c.
func (r *run) nameAhead(ctx context.Context, c Command) (string, error) {
	names, err := r.otherNames(ctx, c.Resource)
	if errors.Is(err, errNamesDenied) {
		r.warnOfNamesOnce.Do(func() {
			r.log.Warn("commands under different names of one resource may be sent out of order", "error", err)
		})
		return "", nil
	}
	if err != nil || len(names) == 0 {
		return "", err
	}
	// Take the oldest command of each other name. Of those with c's lease that sort before c, select the first.
	var oldest []string
	var args []any
	for _, name := range names {
		oldest = append(oldest, "(SELECT resource, lease, token, sequence FROM fencepost_outbox WHERE resource = ? ORDER BY sequence LIMIT 1)")
		args = append(args, name)
	}
	query := "SELECT resource FROM (" + strings.Join(oldest, " UNION ALL ") + `) oldest
		WHERE lease = ? AND (token, sequence, resource) < (?, ?, ?) ORDER BY token, sequence, resource LIMIT 1`
	args = append(args, c.Token.Lease, c.Token.Number, c.Sequence, c.Resource)
	var ahead string
	err = r.DB.SQL.QueryRowContext(ctx, r.withPlaceholders(query), args...).Scan(&ahead)
	if errors.Is(err, sql.ErrNoRows) {
		return "", nil
	}
	return ahead, err
}
