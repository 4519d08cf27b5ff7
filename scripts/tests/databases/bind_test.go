package databases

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

func (p *shop) lease() fakeLease {
	ctx, end := context.WithCancelCause(p.ctx)
	return fakeLease{ctx, end}
}

func (p *shop) bind(db guard.DB, lease fakeLease) *sql.DB {
	p.t.Helper()
	handle, err := db.Bind(p.ctx, lease, p.table)
	p.want(err, "")
	p.t.Cleanup(func() { handle.Close() })
	return handle
}

// withParameter replaces ? for PostgreSQL.
func (p *shop) withParameter(text string) string {
	if p.dialect == guard.Postgres {
		text = strings.Replace(text, "?", "$1", 1)
	}
	return p.sql(text)
}

func boundCases() []goCase {
	const digits = "(SELECT 0 AS d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4)"
	// The handle does not read that many ahead.
	manyRows := fmt.Sprintf("SELECT a.d FROM %s a, %[1]s b, %[1]s c, %[1]s e, %[1]s f", digits)
	return []goCase{
		{"a prepared statement is fenced wherever it runs", "patient", func(p *shop) {
			handle := p.bind(p.db, p.lease())
			add := must(handle.Prepare(p.withParameter("UPDATE @ SET n = n + ? WHERE tenant = 1")))
			must(add.Exec(1))
			tx := must(handle.Begin())
			must(tx.Stmt(add).Exec(2))
			must(tx.Stmt(add).Exec(4))
			p.want(tx.Commit(), "")
			p.replaceBy(11)
			_, err := add.Exec(8)
			p.wantStale(err)
			p.wantSum(7)
		}},
		{"the job's own call with another token ends no lease", "patient", func(p *shop) {
			handle := p.bind(p.db, p.lease())
			tx := must(handle.Begin())
			must(tx.Exec(p.sql(addOne)))
			_, err := tx.Exec(p.sql(p.call("@", 1)))
			if guard.Refusal(err) != guard.ErrStale || errors.Is(err, errLeaseLost) {
				p.t.Fatalf("got %v, want a stale token and no loss", err)
			}
			p.want(tx.Commit(), "stale")
			must(handle.Exec(p.sql(addOne)))
			p.wantSum(1)
		}},
		{"a Conn keeps its session, and is fenced", "patient", func(p *shop) {
			p.db.SQL.SetMaxOpenConns(2)
			p.db.SQL.SetMaxIdleConns(0)
			conn := must(p.bind(p.db, p.lease()).Conn(p.ctx))
			defer conn.Close()
			session := "SELECT CONNECTION_ID()"
			if p.dialect == guard.Postgres {
				session = "SELECT pg_backend_pid()"
			}
			add := must(conn.PrepareContext(p.ctx, p.sql(addOne)))
			first := p.number(conn, session)
			tx := must(conn.BeginTx(p.ctx, nil))
			must(add.Exec())
			p.want(tx.Rollback(), "")
			must(add.Exec())
			if second := p.number(conn, session); second != first {
				p.t.Errorf("the session was %d, and then %d", first, second)
			}
			p.replaceBy(11)
			_, err := add.Exec()
			p.wantStale(err)
			p.wantSum(1)
		}},
		{"results are those of the pool", "patient", func(p *shop) {
			handle := p.bind(p.db, p.lease())
			query := fmt.Sprintf("SELECT a.d, REPEAT('é', b.d), NULL, 1.50, c.d, e.d, f.d FROM %s a, %[1]s b, %[1]s c, %[1]s e, %[1]s f ORDER BY 1, 2, 5, 6, 7", digits)
			got, want := p.everything(handle, query), p.everything(p.db.SQL, query)
			if len(want) < 3125 || !reflect.DeepEqual(got, want) {
				p.t.Errorf("got %d columns and rows, which differ from the pool's %d", len(got), len(want))
			}
			rows := must(handle.Query(query))
			rows.Next()
			p.want(rows.Close(), "")
			p.wantSum(0) // the connection is back
		}},
		{"a query commits even if nobody reads its rows", "patient", func(p *shop) {
			p.db.SQL.SetMaxOpenConns(2)
			rows := must(p.bind(p.db, p.lease()).Query(p.sql(addOne)))
			defer rows.Close()
			p.wantSum(1)
		}},
		{"a cancelled transaction leaves the handle usable", "patient", func(p *shop) {
			handle := p.bind(p.db, p.lease())
			ctx, cancel := context.WithCancel(p.ctx)
			tx := must(handle.BeginTx(ctx, nil))
			p.want(p.exec(tx, addOne), "")
			cancel()
			p.wantNoRefusal(tx.Commit())
			p.want(p.exec(handle, addOne), "")
			p.wantSum(1)
		}},
		{"the end of the lease rolls back an idle transaction", "patient", func(p *shop) {
			lease := p.lease()
			tx := must(p.bind(p.db, lease).Begin())
			p.want(p.exec(tx, addOne), "")
			lease.end(errLeaseLost)
			p.replaceBy(11) // it would wait for an hour
			if err := tx.Commit(); !errors.Is(err, errLeaseLost) {
				p.t.Errorf("got %v, want the lease's loss", err)
			}
			p.wantSum(0)
		}},
		{"the end of the lease fails the rows that are being read", "patient", func(p *shop) {
			lease := p.lease()
			tx := must(p.bind(p.db, lease).Begin())
			p.want(p.exec(tx, addOne), "")
			rows := must(tx.Query(manyRows))
			lease.end(errLeaseLost)
			p.replaceBy(11) // it would wait for an hour
			for rows.Next() {
			}
			if err := rows.Err(); !errors.Is(err, errLeaseLost) {
				p.t.Errorf("got %v, want the lease's loss", err)
			}
			p.want(tx.Rollback(), "")
			p.wantSum(0)
		}},
		{"a statement fails while rows are being read", "patient", func(p *shop) {
			handle := p.bind(p.db, p.lease())
			tx := must(handle.Begin())
			rows := must(tx.Query(manyRows))
			p.want(p.exec(tx, addOne), "close them before the next statement")
			for rows.Next() {
			}
			p.want(rows.Err(), "close them before the next statement")
			p.wantNoRefusal(tx.Commit())
			p.want(p.exec(handle, addOne), "")
			p.wantSum(1)
		}},
		{"a second handle does not wait for the first", "patient", func(p *shop) {
			p.db.SQL.SetMaxOpenConns(2)
			tx := must(p.bind(p.db, p.lease()).Begin())
			p.want(p.exec(p.bind(p.db, p.lease()), addOne), "")
			p.want(tx.Commit(), "")
			p.wantSum(1)
		}},
		{"a session that ends without a successor keeps the lease", "patient", func(p *shop) {
			handle := p.bind(p.db, p.lease())
			tx := must(handle.Begin())
			p.want(p.exec(tx, addOne), "")
			p.endSession(tx)
			p.wantNoRefusal(p.exec(tx, addOne))
			p.wantNoRefusal(tx.Commit())
			p.want(p.exec(handle, addOne), "")
			p.wantSum(1)
		}},
		{"a statement whose commit is not answered is neither refused nor repeated", "patient", func(p *shop) {
			p.wantNoRefusal(p.losingACommit(func(db guard.DB, arm func()) error {
				handle := p.bind(db, p.lease())
				arm()
				return p.exec(handle, addOne)
			}))
			p.wantSum(1)
		}},
		{"a swallowed refusal of a protected table can't commit", "patient", func(p *shop) {
			p.create("@_other", "(n int)")
			p.protect("@_other", "")
			lease := p.lease()
			tx := must(p.bind(p.db, lease).Begin())
			p.want(p.exec(tx, addOne, "SAVEPOINT nested"), "")
			for _, err := range []error{p.exec(tx, "INSERT INTO @_other VALUES (1)"), p.exec(tx, "ROLLBACK TO nested"), tx.Commit()} {
				if !errors.Is(err, guard.ErrSetup) || guard.Refusal(err) != guard.ErrTokenRequired {
					p.t.Errorf("got %v, want ErrSetup for a missing token", err)
				}
			}
			p.want(lease.ctx.Err(), "")
			p.wantSum(0)
		}},
		{"many goroutines write until the handle is closed", "patient", func(p *shop) {
			p.db.SQL.SetMaxOpenConns(3)
			handle := p.bind(p.db, p.lease())
			var writers sync.WaitGroup
			written := make([]int, 6)
			for i := range written {
				writers.Go(func() {
					for p.exec(handle, addOne) == nil {
						written[i]++
					}
				})
			}
			observer := p.connect(p.level)
			poll.Eventually(p.t, "they have written", func() bool { return p.number(observer, "SELECT sum(n) FROM @") > 30 })
			handle.Close()
			writers.Wait()
			total := 0
			for _, n := range written {
				total += n
			}
			p.wantSum(total)
			poll.Eventually(p.t, "all connections are back", func() bool { return p.db.SQL.Stats().InUse == 0 })
		}},
	}
}

func boundMySQLCases() []goCase {
	return []goCase{
		{"a swallowed deadlock leaves nothing unfenced", "patient", func(p *shop) {
			const addTwo = "UPDATE @ SET n = n + 2 WHERE tenant = 2"
			p.create("@_ballast", "(n int)")
			// InnoDB rolls back the transaction that has written less.
			rival := p.begin("INSERT INTO @_ballast VALUES (0)"+strings.Repeat(", (0)", 500), addTwo)
			tx := must(p.bind(p.db, p.lease()).Begin())
			p.want(p.exec(tx, addOne), "")
			done := make(chan error, 1)
			go func() { done <- p.exec(rival, addOne, "ROLLBACK") }()
			p.want(p.exec(tx, addTwo), "1213")
			p.want(<-done, "")
			p.want(p.exec(tx, addOne), "1213")
			p.want(tx.Commit(), "1213")
			p.wantSum(0)
		}},
		{"a procedure that commits is reported", "patient", func(p *shop) {
			p.own("CREATE PROCEDURE @_commits() BEGIN COMMIT; START TRANSACTION; END; CREATE PROCEDURE @_reads() BEGIN SELECT 1; SELECT 2, 'b'; END")
			p.want(p.exec(p.observer, "GRANT EXECUTE ON PROCEDURE @_commits TO "+p.level, "GRANT EXECUTE ON PROCEDURE @_reads TO "+p.level), "")
			handle := p.bind(p.db, p.lease())
			if got, want := p.everything(handle, "CALL @_reads()"), p.everything(p.db.SQL, "CALL @_reads()"); !reflect.DeepEqual(got, want) {
				p.t.Errorf("got the result sets %v, want %v", got, want)
			}
			tx := must(handle.Begin())
			p.want(p.exec(tx, "CALL @_commits()"), "has ended the fenced transaction")
			p.want(p.exec(tx, addOne), "has ended the fenced transaction")
			p.want(tx.Commit(), "has ended the fenced transaction")
			p.wantSum(0)
		}},
		{"a pool without auto-commit is refused", "patient", func(p *shop) {
			pool := must(sql.Open("mysql", p.address(p.level)+"&autocommit=0"))
			defer pool.Close()
			_, err := guard.DB{SQL: pool, Dialect: p.dialect}.Bind(p.ctx, p.lease())
			p.want(err, "autocommit=1")
		}},
	}
}

// everything returns the column types and the rows of all result sets of a query.
func (p *shop) everything(db *sql.DB, query string) (all []any) {
	p.t.Helper()
	rows := must(db.QueryContext(p.ctx, p.sql(query)))
	defer rows.Close()
	for more := true; more; more = rows.NextResultSet() {
		columns := must(rows.ColumnTypes())
		for _, column := range columns {
			all = append(all, *column)
		}
		for rows.Next() {
			row := make([]any, len(columns))
			for i := range row {
				row[i] = new(any)
			}
			p.want(rows.Scan(row...), "")
			all = append(all, row)
		}
	}
	p.want(rows.Err(), "")
	return all
}
