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
// The database needs the SQL of `fencepost guard sql`. docs/guide/go-sql.md has the rules and limits.
package pgx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"fencepost/guard"
	"fencepost/internal/fencing"
)

// A Pool has the query methods of a pgxpool.Pool, and guards every transaction. It is safe for concurrent use.
//
// A statement or batch outside a transaction gets one of its own, which commits before the call returns. If its results
// exceed 16 MiB, it commits while they are read or closed. Check the error of Rows.Err, Row.Scan or BatchResults.Close.
//
// Once the lease is lost or a statement is refused, a job may be unable to undo its session settings and locks. So if
// it may have made any, the Pool resets the underlying pgxpool.Pool, which replaces all its connections.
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

// Bind returns a new Pool that is bound to both p's lease and the given one. Its transactions guard the resources of
// both leases.
func (p *Pool) Bind(ctx context.Context, lease guard.Lease, resources ...string) (*Pool, error) {
	return bind(ctx, p.pool, p.scope, lease, resources)
}

func bind(ctx context.Context, pool *pgxpool.Pool, outer *fencing.Scope, lease guard.Lease, resources []string) (*Pool, error) {
	scope, err := fencing.Open(ctx, fencing.Config{
		Lease:     lease,
		Resources: resources,
		Dialect:   string(guard.Postgres),
		Outer:     outer,
		Discard:   pool.Reset, // which alone reaches the connections that others have acquired since
		Begin: func(ctx context.Context) (fencing.DriverTx, error) {
			return acquire(ctx, pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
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

// Close makes all further statements fail, and also the commit of any transaction that is still open. It does not
// close the underlying pgxpool.Pool.
func (p *Pool) Close() { p.scope.Close() }

// Begin starts a guarded transaction.
func (p *Pool) Begin(ctx context.Context) (pgx.Tx, error) { return p.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx starts a guarded transaction with options. A read-only transaction doesn't call the SQL guard.
// Statements sent through the transaction's Conn or LargeObjects run inside it, but don't check the lease.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	var driver *driverTx
	begin := func(ctx context.Context) (_ fencing.DriverTx, err error) {
		driver, err = acquire(ctx, p.pool, options)
		return driver, err
	}
	readOnly := options.AccessMode == pgx.ReadOnly && options.BeginQuery == ""
	guarded, err := p.scope.Begin(ctx, begin, readOnly)
	if err != nil {
		return nil, err
	}
	driver.held = true
	return &transaction{inner: driver.tx, driver: driver, guarded: guarded}, nil
}
