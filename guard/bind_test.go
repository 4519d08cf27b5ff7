package guard

import (
	"context"
	"database/sql"
	"errors"
	"testing"
)

// A fakeLease is the lease payroll with token 10.
type fakeLease struct {
	ctx context.Context
	end context.CancelCauseFunc
}

var errLeaseLost = errors.New("the lease is lost")

func (fakeLease) Name() string               { return "payroll" }
func (fakeLease) Token() uint64              { return 10 }
func (fakeLease) Slots() uint64              { return 1 }
func (l fakeLease) Context() context.Context { return l.ctx }
func (l fakeLease) ReportStale()             { l.end(errLeaseLost) }

func bindNewLease(t *testing.T, db DB, resources ...string) (*sql.DB, fakeLease) {
	t.Helper()
	ctx, end := context.WithCancelCause(t.Context())
	lease := fakeLease{ctx, end}
	handle, err := db.Bind(t.Context(), lease, resources...)
	wantError(t, err, nil)
	t.Cleanup(func() { handle.Close() })
	return handle, lease
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func execUpdate(handle *sql.DB) error {
	_, err := handle.Exec("UPDATE")
	return err
}

var waysToWrite = map[string]func(*sql.DB) error{
	"Exec": execUpdate,
	"Query": func(handle *sql.DB) error {
		rows, err := handle.Query("UPDATE")
		if err != nil {
			return err
		}
		return rows.Close()
	},
	"Prepare": func(handle *sql.DB) error {
		statement, err := handle.Prepare("UPDATE")
		if err != nil {
			return err
		}
		defer statement.Close()
		_, err = statement.Exec()
		return err
	},
	"Begin": func(handle *sql.DB) error {
		tx, err := handle.Begin()
		if err != nil {
			return err
		}
		_, err = tx.Exec("UPDATE")
		return errors.Join(err, tx.Commit())
	},
}

func TestABoundHandleGuardsEveryWrite(t *testing.T) {
	for name, write := range waysToWrite {
		t.Run(name, func(t *testing.T) {
			fake, db := newFakeDatabase(t)
			handle, lease := bindNewLease(t, db, "b", "a")
			fake.wantSent(t, "BEGIN, guard a, guard b, COMMIT")

			wantError(t, write(handle), nil)
			fake.wantSent(t, "BEGIN, guard a, guard b, UPDATE, COMMIT")

			fake.watermark++
			wantError(t, write(handle), ErrStale)
			wantError(t, context.Cause(lease.ctx), errLeaseLost)
			wantError(t, write(handle), errLeaseLost)
			fake.wantSent(t, "BEGIN, guard a, ROLLBACK")
		})
	}
}

func TestABoundTransactionDoesNotCommit(t *testing.T) {
	for name, spoil := range map[string]func(*sql.Tx, fakeLease){
		"after the loss of its lease": func(_ *sql.Tx, lease fakeLease) { lease.end(errLeaseLost) },
		"after COMMIT as text":        func(tx *sql.Tx, _ fakeLease) { tx.Exec("COMMIT") },
	} {
		t.Run(name, func(t *testing.T) {
			fake, db := newFakeDatabase(t)
			handle, lease := bindNewLease(t, db)
			fake.wantSent(t, "BEGIN, guard lease:payroll, COMMIT")
			tx, err := handle.Begin()
			wantError(t, err, nil)

			spoil(tx, lease)

			if tx.Commit() == nil {
				t.Error("the commit succeeded")
			}
			fake.wantSent(t, "BEGIN, guard lease:payroll, ROLLBACK")
		})
	}
}

func TestANestedHandleNeedsBothLeases(t *testing.T) {
	fake, db := newFakeDatabase(t)
	outer, outerLease := bindNewLease(t, db, "outer")
	inner, _ := bindNewLease(t, DB{SQL: outer, Dialect: Postgres}, "inner")
	fake.sent = nil

	wantError(t, execUpdate(inner), nil)
	outerLease.end(errLeaseLost)
	wantError(t, execUpdate(inner), errLeaseLost)

	fake.wantSent(t, "BEGIN, guard outer, guard inner, UPDATE, COMMIT")
}

func TestDoWorksOnlyBehindTheGuard(t *testing.T) {
	fake, db := newFakeDatabase(t)
	db.Dialect = MySQL // in PostgreSQL, Do also reads the catalog
	update := func(tx *sql.Tx) error {
		_, err := tx.Exec("UPDATE")
		return err
	}
	wantError(t, db.Do(t.Context(), "a", Token{Lease: "payroll", Number: 10}, update), nil)
	fake.wantSent(t, "BEGIN, guard a, UPDATE, COMMIT")

	wantError(t, db.Do(t.Context(), "a", Token{Lease: "payroll", Number: 9}, update), ErrStale)
	fake.wantSent(t, "BEGIN, guard a, ROLLBACK")
}

// This depends on the name of a function in database/sql: see calledByDBConn.
func TestAHandleLendsNoConnectionAfterItsLeaseHasEnded(t *testing.T) {
	_, db := newFakeDatabase(t)
	handle, lease := bindNewLease(t, db)
	lease.end(errLeaseLost)
	wantError(t, execUpdate(handle), errLeaseLost)

	_, err := handle.Conn(t.Context())

	wantError(t, err, errLeaseLost)
}
