package rules

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// The ORM scenarios test what all adapters share. The cases here are about database/sql.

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

func lease(p *shop.Shop) fakeLease {
	ctx, end := context.WithCancelCause(p.Ctx)
	return fakeLease{ctx, end}
}

func bind(p *shop.Shop, db guard.DB, lease fakeLease) *sql.DB {
	p.T.Helper()
	handle, err := db.Bind(p.Ctx, lease, p.Table)
	p.Want(err, "")
	p.T.Cleanup(func() { handle.Close() })
	return handle
}

// withParameter replaces ? for PostgreSQL.
func withParameter(p *shop.Shop, text string) string {
	if p.Dialect == guard.Postgres {
		text = strings.Replace(text, "?", "$1", 1)
	}
	return p.SQL(text)
}

func boundCases() []goCase {
	const digits = "(SELECT 0 AS d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4)"
	// The handle does not read that many ahead.
	manyRows := fmt.Sprintf("SELECT a.d FROM %s a, %[1]s b, %[1]s c, %[1]s e, %[1]s f", digits)
	return []goCase{
		{"a prepared statement is fenced wherever it runs", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			add := must.Get(handle.Prepare(withParameter(p, "UPDATE @ SET n = n + ? WHERE tenant = 1")))
			must.Get(add.Exec(1))
			tx := must.Get(handle.Begin())
			must.Get(tx.Stmt(add).Exec(2))
			must.Get(tx.Stmt(add).Exec(4))
			p.Want(tx.Commit(), "")
			replaceBy(p, 11)
			_, err := add.Exec(8)
			wantStale(p, err)
			p.WantSum(7)
		}},
		{"the job's own call with another token ends no lease", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			tx := must.Get(handle.Begin())
			must.Get(tx.Exec(p.SQL(addOne)))
			_, err := tx.Exec(p.SQL(p.Call("@", 1)))
			if guard.Refusal(err) != guard.ErrStale || errors.Is(err, errLeaseLost) {
				p.T.Fatalf("got %v, want a stale token and no loss", err)
			}
			p.Want(tx.Commit(), "stale")
			must.Get(handle.Exec(p.SQL(addOne)))
			p.WantSum(1)
		}},
		{"a Conn keeps its session, and is fenced", "patient", func(p *shop.Shop) {
			p.DB.SQL.SetMaxOpenConns(2)
			p.DB.SQL.SetMaxIdleConns(0)
			conn := must.Get(bind(p, p.DB, lease(p)).Conn(p.Ctx))
			defer conn.Close()
			session := "SELECT CONNECTION_ID()"
			if p.Dialect == guard.Postgres {
				session = "SELECT pg_backend_pid()"
			}
			add := must.Get(conn.PrepareContext(p.Ctx, p.SQL(addOne)))
			first := p.Number(conn, session)
			tx := must.Get(conn.BeginTx(p.Ctx, nil))
			must.Get(add.Exec())
			p.Want(tx.Rollback(), "")
			must.Get(add.Exec())
			if second := p.Number(conn, session); second != first {
				p.T.Errorf("the session was %d, and then %d", first, second)
			}
			replaceBy(p, 11)
			_, err := add.Exec()
			wantStale(p, err)
			p.WantSum(1)
		}},
		{"results are those of the pool", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			query := fmt.Sprintf("SELECT a.d, REPEAT('é', b.d), NULL, 1.50, c.d, e.d, f.d FROM %s a, %[1]s b, %[1]s c, %[1]s e, %[1]s f ORDER BY 1, 2, 5, 6, 7", digits)
			got, want := everything(p, handle, query), everything(p, p.DB.SQL, query)
			if len(want) < 3125 || !reflect.DeepEqual(got, want) {
				p.T.Errorf("got %d columns and rows, which differ from the pool's %d", len(got), len(want))
			}
			rows := must.Get(handle.Query(query))
			rows.Next()
			p.Want(rows.Close(), "")
			p.WantSum(0) // the connection is back
		}},
		{"a query commits even if nobody reads its rows", "patient", func(p *shop.Shop) {
			p.DB.SQL.SetMaxOpenConns(2)
			rows := must.Get(bind(p, p.DB, lease(p)).Query(p.SQL(addOne)))
			defer rows.Close()
			p.WantSum(1)
		}},
		{"a cancelled transaction leaves the handle usable", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			ctx, cancel := context.WithCancel(p.Ctx)
			tx := must.Get(handle.BeginTx(ctx, nil))
			p.Want(p.Exec(tx, addOne), "")
			cancel()
			wantNoRefusal(p, tx.Commit())
			p.Want(p.Exec(handle, addOne), "")
			p.WantSum(1)
		}},
		{"the end of the lease rolls back an idle transaction", "patient", func(p *shop.Shop) {
			lease := lease(p)
			tx := must.Get(bind(p, p.DB, lease).Begin())
			p.Want(p.Exec(tx, addOne), "")
			lease.end(errLeaseLost)
			replaceBy(p, 11) // it would wait for an hour
			if err := tx.Commit(); !errors.Is(err, errLeaseLost) {
				p.T.Errorf("got %v, want the lease's loss", err)
			}
			p.WantSum(0)
		}},
		{"the end of the lease fails the rows that are being read", "patient", func(p *shop.Shop) {
			lease := lease(p)
			tx := must.Get(bind(p, p.DB, lease).Begin())
			p.Want(p.Exec(tx, addOne), "")
			rows := must.Get(tx.Query(manyRows))
			lease.end(errLeaseLost)
			replaceBy(p, 11) // it would wait for an hour
			for rows.Next() {
			}
			if err := rows.Err(); !errors.Is(err, errLeaseLost) {
				p.T.Errorf("got %v, want the lease's loss", err)
			}
			p.Want(tx.Rollback(), "")
			p.WantSum(0)
		}},
		{"a statement fails while rows are being read", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			tx := must.Get(handle.Begin())
			rows := must.Get(tx.Query(manyRows))
			p.Want(p.Exec(tx, addOne), "close them before the next statement")
			for rows.Next() {
			}
			p.Want(rows.Err(), "close them before the next statement")
			wantNoRefusal(p, tx.Commit())
			p.Want(p.Exec(handle, addOne), "")
			p.WantSum(1)
		}},
		{"a second handle does not wait for the first", "patient", func(p *shop.Shop) {
			p.DB.SQL.SetMaxOpenConns(2)
			tx := must.Get(bind(p, p.DB, lease(p)).Begin())
			p.Want(p.Exec(bind(p, p.DB, lease(p)), addOne), "")
			p.Want(tx.Commit(), "")
			p.WantSum(1)
		}},
		{"a session that ends without a successor keeps the lease", "patient", func(p *shop.Shop) {
			handle := bind(p, p.DB, lease(p))
			tx := must.Get(handle.Begin())
			p.Want(p.Exec(tx, addOne), "")
			endSession(p, tx)
			wantNoRefusal(p, p.Exec(tx, addOne))
			wantNoRefusal(p, tx.Commit())
			p.Want(p.Exec(handle, addOne), "")
			p.WantSum(1)
		}},
		{"a statement whose commit is not answered is neither refused nor repeated", "patient", func(p *shop.Shop) {
			wantNoRefusal(p, losingACommit(p, func(db guard.DB, arm func()) error {
				handle := bind(p, db, lease(p))
				arm()
				return p.Exec(handle, addOne)
			}))
			p.WantSum(1)
		}},
		{"a swallowed refusal of a protected table can't commit", "patient", func(p *shop.Shop) {
			p.Create("@_other", "(n int)")
			p.Protect("@_other", "")
			lease := lease(p)
			tx := must.Get(bind(p, p.DB, lease).Begin())
			p.Want(p.Exec(tx, addOne, "SAVEPOINT nested"), "")
			for _, err := range []error{p.Exec(tx, "INSERT INTO @_other VALUES (1)"), p.Exec(tx, "ROLLBACK TO nested"), tx.Commit()} {
				if !errors.Is(err, guard.ErrSetup) || guard.Refusal(err) != guard.ErrTokenRequired {
					p.T.Errorf("got %v, want ErrSetup for a missing token", err)
				}
			}
			p.Want(lease.ctx.Err(), "")
			p.WantSum(0)
		}},
		{"many goroutines write until the handle is closed", "patient", func(p *shop.Shop) {
			p.DB.SQL.SetMaxOpenConns(3)
			handle := bind(p, p.DB, lease(p))
			var writers sync.WaitGroup
			written := make([]int, 6)
			for i := range written {
				writers.Go(func() {
					for p.Exec(handle, addOne) == nil {
						written[i]++
					}
				})
			}
			observer := p.Connect(p.Level)
			poll.Eventually(p.T, "they have written", func() bool { return p.Number(observer, "SELECT sum(n) FROM @") > 30 })
			handle.Close()
			writers.Wait()
			total := 0
			for _, n := range written {
				total += n
			}
			p.WantSum(total)
			poll.Eventually(p.T, "all connections are back", func() bool { return p.DB.SQL.Stats().InUse == 0 })
		}},
	}
}

func boundMySQLCases() []goCase {
	return []goCase{
		{"a swallowed deadlock leaves nothing unfenced", "patient", func(p *shop.Shop) {
			const addTwo = "UPDATE @ SET n = n + 2 WHERE tenant = 2"
			p.Create("@_ballast", "(n int)")
			// InnoDB rolls back the transaction that has written less.
			rival := p.Begin("INSERT INTO @_ballast VALUES (0)"+strings.Repeat(", (0)", 500), addTwo)
			tx := must.Get(bind(p, p.DB, lease(p)).Begin())
			p.Want(p.Exec(tx, addOne), "")
			done := make(chan error, 1)
			go func() { done <- p.Exec(rival, addOne, "ROLLBACK") }()
			p.Want(p.Exec(tx, addTwo), "1213")
			p.Want(<-done, "")
			p.Want(p.Exec(tx, addOne), "1213")
			p.Want(tx.Commit(), "1213")
			p.WantSum(0)
		}},
		{"a procedure that commits is reported", "patient", func(p *shop.Shop) {
			p.Own("CREATE PROCEDURE @_commits() BEGIN COMMIT; START TRANSACTION; END; CREATE PROCEDURE @_reads() BEGIN SELECT 1; SELECT 2, 'b'; END")
			p.Want(p.Exec(p.Observer, "GRANT EXECUTE ON PROCEDURE @_commits TO "+p.Level, "GRANT EXECUTE ON PROCEDURE @_reads TO "+p.Level), "")
			handle := bind(p, p.DB, lease(p))
			if got, want := everything(p, handle, "CALL @_reads()"), everything(p, p.DB.SQL, "CALL @_reads()"); !reflect.DeepEqual(got, want) {
				p.T.Errorf("got the result sets %v, want %v", got, want)
			}
			tx := must.Get(handle.Begin())
			p.Want(p.Exec(tx, "CALL @_commits()"), "has ended the fenced transaction")
			p.Want(p.Exec(tx, addOne), "has ended the fenced transaction")
			p.Want(tx.Commit(), "has ended the fenced transaction")
			p.WantSum(0)
		}},
		{"a pool without auto-commit is refused", "patient", func(p *shop.Shop) {
			pool := must.Get(sql.Open("mysql", p.Address(p.Level)+"&autocommit=0"))
			defer pool.Close()
			_, err := guard.DB{SQL: pool, Dialect: p.Dialect}.Bind(p.Ctx, lease(p))
			p.Want(err, "autocommit=1")
		}},
	}
}

// everything returns the column types and the rows of all result sets of a query.
func everything(p *shop.Shop, db *sql.DB, query string) (all []any) {
	p.T.Helper()
	rows := must.Get(db.QueryContext(p.Ctx, p.SQL(query)))
	defer rows.Close()
	for more := true; more; more = rows.NextResultSet() {
		columns := must.Get(rows.ColumnTypes())
		for _, column := range columns {
			all = append(all, *column)
		}
		for rows.Next() {
			row := make([]any, len(columns))
			for i := range row {
				row[i] = new(any)
			}
			p.Want(rows.Scan(row...), "")
			all = append(all, row)
		}
	}
	p.Want(rows.Err(), "")
	return all
}
