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

// Bind returns a handle on which every transaction guards the resources with the lease's token. A statement outside a
// transaction gets a transaction of its own. Give the handle to your ORM, and close it when the job is done. Bind works
// with PostgreSQL, MariaDB and MySQL. Without resources, it guards the resource "lease:NAME".
//
// Bind first makes the resources refuse older tokens, as [DB.Fence] does; ctx limits only that step. The handle's
// transactions may run at the same time, whatever d.Concurrent says.
//
// The handle borrows its connections from d.SQL, which stays open and unfenced. Use d.SQL for statements that can't run
// in a transaction, such as VACUUM, and DDL in MariaDB and MySQL. The handle refuses BEGIN, COMMIT and ROLLBACK as SQL
// text. If d.SQL is itself a bound handle, the new handle is bound to both leases.
//
// If the token is stale, the error is a *[RefusedError] that matches [ErrStale] and client.ErrLost, and the lease ends.
// Other refusals match [ErrSetup]. A refused transaction can't commit. Once the lease has ended or the handle is
// closed, no transaction can commit. If the connection breaks during a commit, the error is the driver's, and the
// outcome is unknown.
//
// After the loss of the lease or a refusal, a job can no longer undo its session settings and locks. So if it has made
// any, the connections that it has used are closed. Use [Raw] to reach the driver's own connection.
func (d DB) Bind(ctx context.Context, lease Lease, resources ...string) (*sql.DB, error) {
	token := Of(lease)
	if err := token.validate(); err != nil {
		return nil, err
	}
	if d.SQL == nil {
		return nil, errors.New("DB.SQL is nil: set it to the pool that you want to bind")
	}
	// If d.SQL is itself a bound handle, borrow directly from the pool beneath it. The new scope then applies the outer
	// scope's guard as well as its own.
	outer, nested := d.SQL.Driver().(boundDriver)
	connLender := newLender(d.SQL)
	if nested {
		connLender = outer.lender
		d.SQL = connLender.pool
	}
	if err := d.checkBindable(ctx); err != nil {
		return nil, err
	}
	scope, err := fencing.Open(ctx, fencing.Config{
		Lease:     lease,
		Resources: resources,
		Dialect:   string(d.Dialect),
		Outer:     outer.scope, // nil unless nested
		Discard:   connLender.discardLent,
		Begin: func(ctx context.Context) (fencing.DriverTx, error) {
			tx, err := d.SQL.BeginTx(ctx, d.fenceOptions()) // READ COMMITTED in PostgreSQL
			return poolTx{tx}, err
		},
		Refused: func(resource string, cause error) error {
			return &RefusedError{Resource: resource, Token: token, Reason: Refusal(cause)}
		},
	})
	if err != nil {
		return nil, err
	}
	handle := sql.OpenDB(boundDriver{lender: connLender, scope: scope})
	handle.SetMaxIdleConns(0) // an idle connection goes back to d.SQL
	return handle, nil
}

// checkBindable returns an error unless Bind supports the dialect and the pool's settings.
func (d DB) checkBindable(ctx context.Context) error {
	if d.Dialect == Postgres {
		return nil
	}
	if d.Dialect != MariaDB && d.Dialect != MySQL {
		return fmt.Errorf("dialect %q can't be bound to a lease: use postgres, mariadb or mysql, or call Do", d.Dialect)
	}
	// With autocommit off, if the server ended the guarded transaction, the next statement would silently begin an
	// unguarded one.
	var autocommit bool
	if err := d.SQL.QueryRowContext(ctx, "SELECT @@autocommit").Scan(&autocommit); err != nil {
		return fmt.Errorf("read the setting autocommit: %w", err)
	}
	if !autocommit {
		return fmt.Errorf("%w: the pool's sessions have autocommit off: add autocommit=1 to the data source name", ErrSetup)
	}
	return nil
}

// A poolTx adapts a transaction of the program's pool to fencing.DriverTx. The scope uses it for its own statements,
// such as the initial fencing of the resources.
type poolTx struct{ tx *sql.Tx }

func (t poolTx) Exec(ctx context.Context, query string, args ...any) error {
	_, err := t.tx.ExecContext(ctx, query, args...)
	return err
}

// Number returns the first value of a query's first row, or 0 if there is no row.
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

// Connect borrows a connection from the program's pool. Once the scope has ended, an explicit call of DB.Conn gets an
// error that says why. For a statement, Connect returns an endedConn instead, which refuses the statement only after
// the scope has seen its SQL. If that SQL was to undo a session setting or lock, the scope discards the job's
// connections.
func (b boundDriver) Connect(ctx context.Context) (driver.Conn, error) {
	if err := b.scope.RefuseIfEnded(); err != nil {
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
