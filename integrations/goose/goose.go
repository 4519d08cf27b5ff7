// Package goose lets only one of several processes migrate a database at a time. If that process loses its lease and
// another takes over, the database itself refuses the former holder's migrations: see package guard.
package goose

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"

	"fencepost/client"
	"fencepost/guard"
	"fencepost/integrations/internal/leasename"
)

// dialects are those of databases that can undo a migration. MariaDB commits each change of a table at once.
var dialects = map[goose.Dialect]guard.Dialect{goose.DialectPostgres: guard.Postgres, goose.DialectSQLite3: guard.SQLite}

// NewProvider is like goose.NewProvider, but the provider holds the named lease while it migrates. If another process
// holds the lease, the provider waits for it. The database must be PostgreSQL or SQLite, and needs the SQL guard (see
// package guard).
//
// If a database has several version tables, through goose.WithTableName or one in each schema, each table can use a
// different lease.
func NewProvider(c *client.Client, lease string, dialect goose.Dialect, db *sql.DB, migrations fs.FS, opts ...goose.ProviderOption) (*goose.Provider, error) {
	guarded, ok := dialects[dialect]
	if !ok {
		return nil, fmt.Errorf("migrations of %s can't be guarded: only those of PostgreSQL and SQLite can", dialect)
	}
	if lease == "" {
		return nil, errors.New("the lease's name is empty")
	}
	table, opts, err := takeTableName(opts)
	if err != nil {
		return nil, err
	}
	store, err := database.NewStore(dialect, table)
	if err != nil {
		return nil, err
	}
	m := &migrator{Store: store, client: c, name: leasename.Of(lease), db: guard.DB{Dialect: guarded}, turn: make(chan struct{}, 1)}
	return goose.NewProvider(goose.DialectCustom, db, migrations, append(opts, goose.WithStore(m), goose.WithSessionLocker(m))...)
}

// A migrator holds the lease while goose migrates. It also is the store of the versions, since that is
// called in the transaction of each migration.
type migrator struct {
	database.Store
	client *client.Client
	name   string
	db     guard.DB

	// turn has room for one session: goose begins the next one before it has unlocked the last.
	turn    chan struct{}
	session atomic.Pointer[session] // nil: goose does not migrate
}

type session struct {
	lease     *client.Lease
	resources []string
	limited   bool // by limitPauses
}

// limitPauses has PostgreSQL end the transaction of a process that is paused, or cut off, in a migration:
// the tables that it has locked would hold up the next one.
const limitPauses = `SELECT count(set_config('idle_in_transaction_session_timeout', '10s', false)) > 0
	WHERE current_setting('idle_in_transaction_session_timeout') = '0'`

// SessionLock waits for the lease, and then fences the version table. So the database refuses former holders before
// goose checks which migrations are pending.
func (m *migrator) SessionLock(ctx context.Context, conn *sql.Conn) error {
	select {
	case m.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	lease, err := m.client.Acquire(ctx, m.name, client.Wait(client.Forever))
	if err != nil {
		<-m.turn
		return err
	}
	s := &session{lease: lease}
	m.session.Store(s)
	s.resources, err = m.resources(ctx, conn)
	if err == nil && m.db.Dialect == guard.Postgres {
		err = conn.QueryRowContext(ctx, limitPauses).Scan(&s.limited)
	}
	if err == nil {
		err = m.fence(ctx, conn)
	}
	if err != nil {
		m.SessionUnlock(context.WithoutCancel(ctx), conn)
	}
	return err
}

// fence has the database refuse earlier holders. PostgreSQL may deny that to a role that can't
// write any table yet, so that role first makes the table of versions.
func (m *migrator) fence(ctx context.Context, conn *sql.Conn) error {
	denied := m.guarded(ctx, conn, func(database.DBTxConn) error { return nil })
	var state interface{ SQLState() string }
	if !errors.As(denied, &state) || state.SQLState() != "42501" {
		return denied
	}
	tx, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	defer tx.Rollback() // after a commit it does nothing
	if m.CreateVersionTable(ctx, tx) != nil {
		return denied
	}
	if err := m.Insert(ctx, tx, database.InsertRequest{Version: 0}); err != nil {
		return err
	}
	return tx.Commit()
}

// answerTime is how long goose waits at most for the cluster, and then for the database, when it has finished.
const answerTime = 5 * time.Second

// SessionUnlock releases the lease. It ignores a failure, because goose would return that error even though all
// migrations succeeded. The lease then expires after its TTL.
func (m *migrator) SessionUnlock(ctx context.Context, conn *sql.Conn) error {
	defer func() { <-m.turn }()
	s := m.session.Swap(nil)
	releasing, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	s.lease.Release(releasing)
	if s.limited {
		resetting, cancel := context.WithTimeout(ctx, answerTime)
		defer cancel()
		conn.ExecContext(resetting, "SET idle_in_transaction_session_timeout = 0") // if it fails, the connection is closed
	}
	return nil
}

// Insert records that a migration was applied. If the fencing token is stale, Insert fails, and goose rolls back the
// migration's transaction.
func (m *migrator) Insert(ctx context.Context, db database.DBTxConn, r database.InsertRequest) error {
	return m.guarded(ctx, db, func(db database.DBTxConn) error { return m.Store.Insert(ctx, db, r) })
}

// Delete records that a migration was reverted.
func (m *migrator) Delete(ctx context.Context, db database.DBTxConn, version int64) error {
	return m.guarded(ctx, db, func(db database.DBTxConn) error { return m.Store.Delete(ctx, db, version) })
}

// guarded calls work in a transaction that checks the token: that of the migration, if it has one.
func (m *migrator) guarded(ctx context.Context, db database.DBTxConn, work func(database.DBTxConn) error) error {
	s := m.session.Load()
	if s == nil { // the table of versions is made, perhaps by somebody who only asks for the status
		return work(db)
	}
	tx, ok := db.(*sql.Tx)
	if !ok {
		var options sql.TxOptions
		if m.db.Dialect == guard.Postgres { // above this, a former holder's commit could fail the takeover
			options.Isolation = sql.LevelReadCommitted
		}
		own, err := db.(interface {
			BeginTx(context.Context, *sql.TxOptions) (*sql.Tx, error)
		}).BeginTx(ctx, &options)
		if err != nil {
			return err
		}
		defer own.Rollback() // after a commit it does nothing
		tx = own
	}
	for _, resource := range s.resources {
		if err := m.db.Guard(ctx, tx, resource, guard.Of(s.lease)); err != nil {
			return err
		}
	}
	if err := work(tx); err != nil || ok {
		return err
	}
	return tx.Commit()
}
