package pgx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/internal/fencing"
)

// A transaction is a guarded pgx.Tx, or a savepoint in one.
type transaction struct {
	inner   pgx.Tx
	guarded *fencing.Tx
	driver  *driverTx
	parent  *transaction // of a savepoint
	closed  bool
}

// isClosed reports whether the program has ended the transaction, or the one around it.
func (t *transaction) isClosed() bool { return t.closed || t.parent != nil && t.parent.isClosed() }

func (t *transaction) before(ctx context.Context, queries ...string) error {
	if t.isClosed() {
		return pgx.ErrTxClosed
	}
	return t.guarded.Before(ctx, queries...)
}

// finish takes the outcome of a statement, and returns the error for the program.
func (t *transaction) finish(ctx context.Context, err error) error {
	// pgx has not sent the statement, because rows are open. The transaction goes on.
	if err != nil && !t.driver.ended && t.driver.conn.PgConn().IsBusy() {
		return err
	}
	return t.guarded.After(ctx, err)
}

// end commits or rolls back the whole transaction.
func (t *transaction) end(ctx context.Context, how func(context.Context) error) error {
	t.driver.held = false
	defer t.driver.release() // if the fence has rolled back before
	return how(ctx)
}

func (t *transaction) Begin(ctx context.Context) (pgx.Tx, error) {
	if err := t.before(ctx); err != nil {
		return nil, err
	}
	inner, err := t.inner.Begin(ctx)
	err = t.finish(ctx, err)
	if err != nil {
		return nil, err
	}
	return &transaction{inner: inner, guarded: t.guarded, driver: t.driver, parent: t}, nil
}

func (t *transaction) Commit(ctx context.Context) error {
	if t.isClosed() {
		return pgx.ErrTxClosed
	}
	t.closed = true
	if t.parent == nil {
		return t.end(ctx, t.guarded.Commit)
	}
	if err := t.guarded.Before(ctx); err != nil {
		return err
	}
	return t.finish(ctx, t.inner.Commit(ctx))
}

func (t *transaction) Rollback(ctx context.Context) error {
	if t.isClosed() {
		return pgx.ErrTxClosed
	}
	t.closed = true
	if t.parent == nil {
		return t.end(ctx, t.guarded.Rollback)
	}
	if t.guarded.Before(ctx) != nil {
		return nil // the whole transaction has been rolled back
	}
	return t.finish(ctx, t.inner.Rollback(ctx))
}

func (t *transaction) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if err := t.before(ctx, sql); err != nil {
		return pgconn.CommandTag{}, err
	}
	tag, err := t.inner.Exec(t.guarded.Watch(ctx), sql, args...)
	return tag, t.finish(ctx, err)
}

func (t *transaction) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := t.before(ctx, sql); err != nil {
		return failedRows(err), err
	}
	inner, err := t.inner.Query(t.guarded.Watch(ctx), sql, args...)
	result := &rows{Rows: inner, finish: func(err error) error { return t.finish(ctx, err) }}
	if err != nil {
		result.Close()
	}
	return result, result.err
}

func (t *transaction) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	result, _ := t.Query(ctx, sql, args...) // the rows have the error, too
	return row{result}
}

func queriesOf(batch *pgx.Batch) []string {
	queries := make([]string, batch.Len())
	for i, queued := range batch.QueuedQueries {
		queries[i] = queued.SQL
	}
	return queries
}

func (t *transaction) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	if err := t.before(ctx, queriesOf(batch)...); err != nil {
		return pgx.FailedBatchResults(batch, err)
	}
	inner := t.inner.SendBatch(t.guarded.Watch(ctx), batch)
	return &batchResults{inner: inner, finish: func(err error) error { return t.finish(ctx, err) }}
}

func (t *transaction) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (int64, error) {
	if err := t.before(ctx, "COPY"); err != nil {
		return 0, err
	}
	copied, err := t.inner.CopyFrom(t.guarded.Watch(ctx), table, columns, source)
	err = t.finish(ctx, err)
	if err != nil {
		return 0, err
	}
	return copied, nil
}

func (t *transaction) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	if err := t.before(ctx, sql); err != nil {
		return nil, err
	}
	description, err := t.inner.Prepare(ctx, name, sql)
	return description, t.finish(ctx, err)
}

func (t *transaction) LargeObjects() pgx.LargeObjects { return t.inner.LargeObjects() }

func (t *transaction) Conn() *pgx.Conn {
	t.guarded.NoteSessionChange()
	return t.driver.expose()
}
