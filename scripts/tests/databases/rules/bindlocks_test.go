package rules

import (
	"database/sql"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

func beginAt(p *shop.Shop, handle *sql.DB, level sql.IsolationLevel, readOnly bool) *sql.Tx {
	return must.Get(handle.BeginTx(p.Ctx, &sql.TxOptions{Isolation: level, ReadOnly: readOnly}))
}

func TestGoLocks(t *testing.T) {
	t.Parallel()
	s := shop.NewStore(t, guard.Postgres)
	for _, c := range lockCases() {
		t.Run(c.name, func(t *testing.T) {
			p := s.Shop(t, c.database)
			p.DB.SQL.SetMaxOpenConns(1)
			c.check(p)
		})
	}
}

// lockCases are about a LOCK that precedes the job's first query in PostgreSQL.
func lockCases() []goCase {
	const refusal = "use READ COMMITTED"
	return []goCase{
		{"a first LOCK is refused above READ COMMITTED", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
				for _, texts := range [][]string{{"LOCK @"}, {"SET LOCAL lock_timeout = '1h'", "SAVEPOINT a", "LOCK TABLE @"}, {"SAVEPOINT a; LOCK @; " + addOne}} {
					tx := beginAt(p, handle, level, false)
					p.Want(p.Exec(tx, texts...), refusal)
					p.Want(tx.Commit(), refusal)
				}
			}
			p.Want(p.Exec(p.DB.SQL, "SET default_transaction_isolation = 'repeatable read'"), "")
			p.Want(p.Exec(handle, "LOCK @; "+addOne), refusal)
			p.WantSum(0)
		}},
		{"a LOCK may follow the job's own query", "patient", func(p *shop.Shop) {
			tx := beginAt(p, bind(p, p.DB, lease(p)), sql.LevelRepeatableRead, false)
			p.Want(p.Exec(tx, addOne, "SAVEPOINT a", "LOCK @"), "")
			p.Want(tx.Commit(), "")
			p.WantSum(1)
		}},
		{"a first LOCK that is allowed is followed by current data", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			for i, level := range []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead} {
				tx := beginAt(p, handle, level, level == sql.LevelRepeatableRead)
				p.Want(p.Exec(tx, "SET LOCAL lock_timeout = '1h'"), "")
				p.Own(addOne)
				p.Want(p.Exec(tx, "LOCK @ IN SHARE MODE"), "")
				if got := p.Number(tx, "SELECT sum(n) FROM @"); got != i+1 {
					p.T.Errorf("%s: the sum is %d, want %d", level, got, i+1)
				}
				p.Want(tx.Commit(), "")
			}
		}},
		{"a read-only transaction can't be made writable", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			for _, text := range []string{"SET TRANSACTION READ WRITE", "LOCK @; set local transaction_read_only = off", `SET "transaction_read_only" TO 0`} {
				tx := beginAt(p, handle, sql.LevelDefault, true)
				p.Want(p.Exec(tx, text), "25001")
				p.Want(tx.Rollback(), "")
			}
		}},
	}
}
