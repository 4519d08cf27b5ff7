package guard

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"fencepost/internal/fencing"
)

// A Lease is a held lease, such as a *client.Lease.
type Lease interface {
	Name() string
	Token() uint64
	// Slots returns how many holders the lease may have at once.
	Slots() uint64
	// Context returns a context that ends with the lease. Its cause says why.
	Context() context.Context
	// ReportStale ends the lease, because the database has refused its token.
	ReportStale()
}

// Bind returns a handle on which every transaction guards the resources with the lease's token. A statement outside
// a transaction gets one of its own. Give the handle to your ORM, and close it when the job is done.
// It works with PostgreSQL, MariaDB and MySQL. Without resources, it guards the resource "lease:NAME".
//
// Bind first fences the resources, as [DB.Fence] does; ctx limits only that step.
// The handle's transactions may run at the same time, whatever d.Concurrent says.
//
// The handle borrows its connections from d.SQL, which stays open and unfenced. Use d.SQL for statements that can't
// run in a transaction, such as VACUUM, and DDL in MariaDB and MySQL. The handle refuses BEGIN, COMMIT and ROLLBACK as text.
// If d.SQL is itself a bound handle, the new one is bound to both leases.
//
// If the token is stale, the error is a *[RefusedError] that matches [ErrStale] and client.ErrLost, and the lease ends.
// Other refusals match [ErrSetup]. A refused transaction can't commit. Neither can any other, once the lease has ended
// or the handle is closed. If the connection breaks during a commit, the error is the driver's, and the outcome is unknown.
//
// After a loss or a refusal, a job can't undo its session settings and locks. If it has made any, its connections are closed.
// Use [Raw] to reach the driver's own connection.
func (d DB) Bind(ctx context.Context, lease Lease, resources ...string) (*sql.DB, error) {
	token := Of(lease)
	if err := token.validate(); err != nil {
		return nil, err
	}
	if d.SQL == nil {
		return nil, errors.New("DB.SQL is nil: set it to the pool that you want to bind")
	}
	outer, nested := d.SQL.Driver().(boundDriver)
	connections := newLender(d.SQL)
	if nested {
		connections = outer.lender
		d.SQL = connections.pool
	}
	if err := d.checkBindable(ctx); err != nil {
		return nil, err
	}
	scope, err := fencing.Open(ctx, fencing.Config{
		Lease:     lease,
		Resources: resources,
		Dialect:   string(d.Dialect),
		Outer:     outer.scope,
		Discard:   connections.discardLent,
		Begin: func(ctx context.Context) (fencing.DriverTx, error) {
			tx, err := d.SQL.BeginTx(ctx, d.fenceOptions())
			return poolTx{tx}, err
		},
		Refused: func(resource string, cause error) error {
			return &RefusedError{Resource: resource, Token: token, Reason: Refusal(cause)}
		},
	})
	if err != nil {
		return nil, err
	}
	handle := sql.OpenDB(boundDriver{lender: connections, scope: scope})
	handle.SetMaxIdleConns(0) // an idle connection goes back to d.SQL
	return handle, nil
}

func (d DB) checkBindable(ctx context.Context) error {
	if d.Dialect == Postgres {
		return nil
	}
	if d.Dialect != MariaDB && d.Dialect != MySQL {
		return fmt.Errorf("dialect %q can't be bound to a lease: use postgres, mariadb or mysql, or call Do", d.Dialect)
	}
	// Without auto-commit, a new transaction would follow unnoticed when the server ends the guarded one.
	var autocommit bool
	if err := d.SQL.QueryRowContext(ctx, "SELECT @@autocommit").Scan(&autocommit); err != nil {
		return fmt.Errorf("read the setting autocommit: %w", err)
	}
	if !autocommit {
		return fmt.Errorf("%w: the pool's sessions have autocommit off: add autocommit=1 to the data source name", ErrSetup)
	}
	return nil
}

// A poolTx is a transaction for the scope's own use.
type poolTx struct{ tx *sql.Tx }

func (t poolTx) Exec(ctx context.Context, query string, args ...any) error {
	_, err := t.tx.ExecContext(ctx, query, args...)
	return err
}

func (t poolTx) Number(ctx context.Context, query string, args ...any) (int64, error) {
	return firstNumber(t.tx.QueryContext(ctx, query, args...))
}

func (t poolTx) Commit(context.Context) error   { return t.tx.Commit() }
func (t poolTx) Rollback(context.Context) error { return t.tx.Rollback() }

// boundDriver is the driver and the connector of a bound handle.
type boundDriver struct {
	lender *lender
	scope  *fencing.Scope
}

func (b boundDriver) Driver() driver.Driver { return b }

func (b boundDriver) Open(string) (driver.Conn, error) { return b.Connect(context.Background()) }

func (b boundDriver) Connect(ctx context.Context) (driver.Conn, error) {
	if err := b.scope.Admit(); err != nil {
		if calledByDBConn() {
			return nil, err
		}
		return endedConn{b.scope}, nil
	}
	conn, err := b.lender.lend(ctx)
	if err != nil {
		return nil, err
	}
	return newBoundConn(b, conn), nil
}

// Close is called when the handle is closed.
func (b boundDriver) Close() error {
	b.scope.Close()
	return nil
}
