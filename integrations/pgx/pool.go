// Package pgx binds a pgx pool to a lease, so that PostgreSQL refuses every write of a former holder.
// It is [guard.DB.Bind] for programs that use pgx without database/sql, and it returns the same errors.
//
//	import fencedpgx "fencepost/integrations/pgx"
//
//	db, err := fencedpgx.Bind(ctx, pool, lease, "orders")
//	if err != nil {
//		return err
//	}
//	defer db.Close()
//	_, err = db.Exec(ctx, "UPDATE orders SET state = 'paid' WHERE id = $1", id)
//
// The database needs the SQL of `fencepost guard sql`. docs/guide/orms.md has the rules and limits.
package pgx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"fencepost/guard"
	"fencepost/internal/fencing"
)

// A Pool has the query methods of a pgxpool.Pool, and guards every transaction. It is safe for concurrent use.
//
// A statement or batch outside a transaction gets one of its own. That commits when the results have been read or
// closed, so check the error of Rows.Err, Row.Scan or BatchResults.Close.
type Pool struct {
	pool  *pgxpool.Pool
	scope *fencing.Scope
}

// Bind fences the resources, and returns a Pool whose transactions guard them with the lease's token.
// Without resources, it guards the resource "lease:NAME". ctx limits only this call.
//
// The Pool borrows its connections from pool, which stays open and unfenced. Use pool for statements that
// can't run in a transaction, such as VACUUM.
func Bind(ctx context.Context, pool *pgxpool.Pool, lease guard.Lease, resources ...string) (*Pool, error) {
	return bind(ctx, pool, nil, lease, resources)
}

// Bind returns a Pool that is bound to a further lease. Its transactions guard the resources of both.
func (p *Pool) Bind(ctx context.Context, lease guard.Lease, resources ...string) (*Pool, error) {
	return bind(ctx, p.pool, p.scope, lease, resources)
}

func bind(ctx context.Context, pool *pgxpool.Pool, outer *fencing.Scope, lease guard.Lease, resources []string) (*Pool, error) {
	scope, err := fencing.Open(ctx, fencing.Config{
		Lease:     lease,
		Resources: resources,
		Dialect:   string(guard.Postgres),
		Outer:     outer,
		Begin: func(context.Context) (fencing.DriverTx, error) {
			return &driverTx{pool: pool, options: pgx.TxOptions{IsoLevel: pgx.ReadCommitted}}, nil
		},
		Refused: func(resource string, cause error) error {
			return &guard.RefusedError{Resource: resource, Token: guard.Of(lease), Reason: guard.Refusal(cause)}
		},
	})
	if err != nil {
		return nil, err
	}
	return &Pool{pool: pool, scope: scope}, nil
}

// Close refuses all further statements, and the commit of a transaction that is still open.
// It leaves the original pool open.
func (p *Pool) Close() { p.scope.Close() }

// Begin starts a guarded transaction.
func (p *Pool) Begin(ctx context.Context) (pgx.Tx, error) { return p.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx starts a guarded transaction with options. A read-only one needs no guard.
// The transaction's methods Conn and LargeObjects work inside it, but don't check the lease.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	tx, err := p.begin(ctx, options)
	if err != nil {
		return nil, err
	}
	return tx, nil
}

func (p *Pool) begin(ctx context.Context, options pgx.TxOptions) (*transaction, error) {
	var driver *driverTx
	begin := func(context.Context) (fencing.DriverTx, error) {
		driver = &driverTx{pool: p.pool, options: options}
		return driver, nil
	}
	readOnly := options.AccessMode == pgx.ReadOnly && options.BeginQuery == ""
	guarded, err := p.scope.Begin(ctx, begin, readOnly)
	if err != nil {
		return nil, err
	}
	return &transaction{inner: driver.tx, guarded: guarded, finish: guarded.After}, nil
}

// autoCommit begins a transaction that ends with its first statement.
func (p *Pool) autoCommit(ctx context.Context) (*transaction, error) {
	tx, err := p.begin(ctx, pgx.TxOptions{})
	if err != nil {
		return nil, err
	}
	tx.finish = tx.guarded.Finish
	return tx, nil
}

// Exec runs a statement in a guarded transaction of its own.
func (p *Pool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	tx, err := p.autoCommit(ctx)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	return tx.Exec(ctx, sql, args...)
}

// Query runs a query in a guarded transaction of its own, which commits when the rows end or are closed.
func (p *Pool) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	tx, err := p.autoCommit(ctx)
	if err != nil {
		return failedRows(err), err
	}
	return tx.Query(ctx, sql, args...)
}

// QueryRow runs a query in a guarded transaction of its own, which commits in Scan.
func (p *Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	result, _ := p.Query(ctx, sql, args...) // the rows have the error, too
	return row{result}
}

// SendBatch runs a batch in a guarded transaction of its own, which commits when the results are closed.
// It refuses a batch that begins a transaction: call Begin, and send the batch in that.
func (p *Pool) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	tx, err := p.autoCommit(ctx)
	if err != nil {
		return pgx.FailedBatchResults(batch, err)
	}
	return tx.SendBatch(ctx, batch)
}

// CopyFrom copies rows into a table, in a guarded transaction of its own.
func (p *Pool) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (int64, error) {
	tx, err := p.autoCommit(ctx)
	if err != nil {
		return 0, err
	}
	return tx.CopyFrom(ctx, table, columns, source)
}
