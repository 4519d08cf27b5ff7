package pgx

import (
	"context"
	"math"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/internal/fencing"
)

// autoCommit begins a transaction for one call, which gives its outcome to Finish.
func (p *Pool) autoCommit(ctx context.Context, queries []string, call func(*driverTx, *fencing.Tx) error) error {
	var driver *driverTx
	guarded, err := p.scope.BeginAutoCommit(ctx, func(ctx context.Context) (_ fencing.DriverTx, err error) {
		driver, err = acquire(ctx, p.pool, pgx.TxOptions{})
		return driver, err
	}, queries...)
	if err != nil {
		return err
	}
	if err := guarded.Before(ctx, queries...); err != nil {
		return err
	}
	guarded.Protect(ctx, func() { err = call(driver, guarded) })
	return err
}

// readAhead returns the reply to a query or a batch. outcome takes the error of the last result, and returns that of all.
func readAhead(ctx context.Context, driver *driverTx, guarded *fencing.Tx, from *source, outcome func(error) error) reply {
	from.finish = func(lastErr error) error {
		err := outcome(lastErr)
		driver.held = true
		return guarded.Finish(ctx, err)
	}
	return reply{Buffer: fencing.ReadAhead(guarded, from), ctx: ctx, driver: driver}
}

// Exec runs a statement in a guarded transaction of its own.
func (p *Pool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	var tag pgconn.CommandTag
	err := p.autoCommit(ctx, []string{sql}, func(driver *driverTx, guarded *fencing.Tx) (err error) {
		tag, err = driver.tx.Exec(guarded.Watch(ctx), sql, args...)
		return guarded.Finish(ctx, err)
	})
	return tag, err
}

// Query runs a query in a guarded transaction of its own.
func (p *Pool) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	var answer reply
	err := p.autoCommit(ctx, []string{sql}, func(driver *driverTx, guarded *fencing.Tx) error {
		inner, err := driver.tx.Query(guarded.Watch(ctx), sql, args...)
		if err != nil {
			inner.Close()
			return guarded.Finish(ctx, err)
		}
		from := &source{left: 1, next: func() (pgx.Rows, error) { return inner, nil }}
		answer = readAhead(ctx, driver, guarded, from, func(err error) error { return err })
		return nil
	})
	if err != nil {
		return failedRows(err), err
	}
	rows, ok := answer.nextRows(false)
	if !ok { // like pgx, it reports in the rows what has failed after the query was sent
		return failedRows(answer.close()), nil
	}
	return rows, nil
}

// QueryRow runs a query in a guarded transaction of its own.
func (p *Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	result, _ := p.Query(ctx, sql, args...) // the rows have the error, too
	return row{result}
}

// SendBatch runs a batch in a guarded transaction of its own.
// It refuses a batch that begins a transaction: call Begin instead, and send the batch in that transaction.
func (p *Pool) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	results := &bufferedBatch{unread: batch.QueuedQueries}
	queries := queriesOf(batch)
	err := p.autoCommit(ctx, queries, func(driver *driverTx, guarded *fencing.Tx) error {
		mode := driver.conn.Config().DefaultQueryExecMode // the Config of a pool from pgxpool.New2 lacks it
		results.pipelined = mode != pgx.QueryExecModeExec && mode != pgx.QueryExecModeSimpleProtocol
		inner := driver.tx.SendBatch(guarded.Watch(ctx), withoutCallbacks(batch))
		from := &source{left: maxResults(mode, queries), next: inner.Query}
		results.reply = readAhead(ctx, driver, guarded, from, func(error) error { return inner.Close() })
		return nil
	})
	if err != nil {
		return pgx.FailedBatchResults(batch, err)
	}
	return results
}

// maxResults returns how many results a batch may have. In the simple protocol, one text can have several.
func maxResults(mode pgx.QueryExecMode, queries []string) int {
	hasSeveral := func(text string) bool { return strings.Contains(strings.TrimRight(text, "; \t\r\n"), ";") }
	if mode == pgx.QueryExecModeSimpleProtocol && slices.ContainsFunc(queries, hasSeveral) {
		return math.MaxInt
	}
	return len(queries)
}

// CopyFrom copies rows into a table, in a guarded transaction of its own.
func (p *Pool) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (int64, error) {
	var copied int64
	err := p.autoCommit(ctx, []string{"COPY"}, func(driver *driverTx, guarded *fencing.Tx) (err error) {
		copied, err = driver.tx.CopyFrom(guarded.Watch(ctx), table, columns, source)
		return guarded.Finish(ctx, err)
	})
	if err != nil {
		return 0, err
	}
	return copied, nil
}
