package rules

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// A goCase is a test of package guard's Go side on a server.
type goCase struct {
	name     string
	database string // "patient" or "hasty"
	check    func(*shop.Shop)
}

// The cases share one server of each kind.
func TestGoCalls(t *testing.T) {
	for _, d := range []guard.Dialect{guard.Postgres, guard.MariaDB, guard.MySQL} {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := shop.NewStore(t, d)
			cases := append(replacedCases(), boundCases()...)
			cases = append(cases, leftoverCases()...)
			cases = append(cases, tenantCases()...)
			if s.IsMySQL() {
				cases = append(cases, boundMySQLCases()...)
			}
			for _, c := range cases {
				t.Run(c.name, func(t *testing.T) {
					p := s.Shop(t, c.database)
					p.DB.SQL.SetMaxOpenConns(1) // nothing may need a second connection
					c.check(p)
				})
			}
		})
	}
}

const addOne = "UPDATE @ SET n = n + 1 WHERE tenant = 1"

// replaceBy fences the table with a token, as another process does.
func replaceBy(p *shop.Shop, token uint64) {
	p.T.Helper()
	successor := guard.DB{SQL: p.Connect(p.Level), Dialect: p.Dialect}
	p.Want(successor.Fence(p.Ctx, p.Table, shop.Payroll(token)), "")
}

func wantStale(p *shop.Shop, err error) {
	p.T.Helper()
	refused, ok := errors.AsType[*guard.RefusedError](err)
	if !ok || !errors.Is(err, guard.ErrStale) || refused.Resource != p.Table {
		p.T.Fatalf("got %v, want a *RefusedError of %s with ErrStale", err, p.Table)
	}
}

func wantNoRefusal(p *shop.Shop, err error) {
	p.T.Helper()
	if err == nil || guard.Refusal(err) != nil {
		p.T.Fatalf("got %v, want an error that is no refusal", err)
	}
}

// endSession ends the session of a transaction, as an administrator does.
func endSession(p *shop.Shop, tx shop.Executor) {
	p.T.Helper()
	if p.IsMySQL() {
		p.Want(p.Exec(p.Observer, fmt.Sprint("KILL ", p.Number(tx, "SELECT CONNECTION_ID()"))), "")
		return
	}
	end := fmt.Sprintf("SELECT pg_terminate_backend(%d, 100000)", p.Number(tx, "SELECT pg_backend_pid()"))
	p.Want(p.Exec(p.Connect("keeper"), end), "")
}

// replacedInDo writes under token 10, is replaced by token 11, and then calls rest.
func replacedInDo(p *shop.Shop, rest func(*sql.Tx) error) error {
	return p.DB.Do(p.Ctx, p.Table, shop.Payroll(10), func(tx *sql.Tx) error {
		p.Want(p.Exec(tx, addOne), "")
		replaceBy(p, 11)
		return rest(tx)
	})
}

func replacedCases() []goCase {
	return []goCase{
		{"Do is replaced between two statements", "hasty", func(p *shop.Shop) {
			wantStale(p, replacedInDo(p, func(tx *sql.Tx) error { return p.Exec(tx, addOne) }))
			p.WantSum(0)
		}},
		{"Do is replaced before its commit", "hasty", func(p *shop.Shop) {
			p.DB.Concurrent = true
			wantStale(p, replacedInDo(p, func(*sql.Tx) error { return nil }))
			p.WantSum(0)
		}},
		{"Guard is replaced before a second resource", "hasty", func(p *shop.Shop) {
			tx := must.Get(p.DB.SQL.BeginTx(p.Ctx, nil))
			defer tx.Rollback()
			p.Want(p.DB.Guard(p.Ctx, tx, p.Table, shop.Payroll(10)), "")
			replaceBy(p, 11)
			wantStale(p, p.DB.Guard(p.Ctx, tx, p.Table, shop.Payroll(10)))
		}},
		{"a session that ends without a successor is no refusal", "patient", func(p *shop.Shop) {
			wantNoRefusal(p, p.DB.Do(p.Ctx, p.Table, shop.Payroll(10), func(tx *sql.Tx) error {
				endSession(p, tx)
				return p.Exec(tx, addOne)
			}))
			p.Want(p.Do("@", 9, addOne), "") // looking for a successor has moved no watermark
		}},
		{"a commit whose answer is lost is no refusal", "patient", func(p *shop.Shop) {
			err := losingACommit(p, func(db guard.DB, arm func()) error {
				return db.Do(p.Ctx, p.Table, shop.Payroll(10), func(tx *sql.Tx) error {
					arm()
					return p.Exec(tx, addOne)
				})
			})
			wantNoRefusal(p, err)
			p.WantSum(1)
		}},
		{"a cancelled Do says why", "patient", func(p *shop.Shop) {
			lost := errors.New("the lease is lost")
			ctx, cancel := context.WithCancelCause(p.Ctx)
			err := p.DB.Do(ctx, p.Table, shop.Payroll(10), func(tx *sql.Tx) error {
				defer cancel(lost)
				return p.Exec(tx, addOne)
			})
			fenceErr := p.DB.Fence(ctx, p.Table, shop.Payroll(10))
			if !errors.Is(err, lost) || !errors.Is(fenceErr, lost) {
				p.T.Errorf("got %v and %v, want the context's cause in both", err, fenceErr)
			}
			p.WantSum(0)
		}},
		{"Do commits although rows were left open", "patient", func(p *shop.Shop) {
			p.Want(p.DB.Do(p.Ctx, p.Table, shop.Payroll(10), func(tx *sql.Tx) error {
				p.Want(p.Exec(tx, addOne), "")
				must.Get(tx.QueryContext(p.Ctx, p.SQL("SELECT n FROM @"))).Next()
				time.Sleep(50 * time.Millisecond) // long enough for Do to check its session
				return nil
			}), "")
			p.WantSum(1)
		}},
		{"Refusal knows the driver's errors", "patient", func(p *shop.Shop) {
			p.Protect("@", "")
			replaceBy(p, 11)
			wrongLease := strings.Replace(p.Call(p.Table, 12), "payroll", "other", 1)
			for statement, want := range map[string]error{
				p.Call(p.Table, 10):  guard.ErrStale,
				wrongLease:           guard.ErrWrongLease,
				addOne:               guard.ErrTokenRequired,
				"stale_token: LF001": nil,
			} {
				tx := must.Get(p.DB.SQL.BeginTx(p.Ctx, nil))
				err := p.Exec(tx, statement)
				tx.Rollback()
				if got := guard.Refusal(errors.Join(io.EOF, err)); err == nil || got != want {
					p.T.Errorf("%v: got %v, want %v", err, got, want)
				}
			}
		}},
	}
}

func TestRefusalKnowsSQLite(t *testing.T) {
	p := shop.NewStore(t, guard.SQLite).Shop(t, "patient")
	replaceBy(p, 11)
	if err := p.Exec(p.DB.SQL, p.Call(p.Table, 10)); guard.Refusal(err) != guard.ErrStale {
		t.Errorf("%v is not taken for a stale token", err)
	}
	wantNoRefusal(p, p.Exec(p.DB.SQL, "SELECT [stale_token: ] FROM @"))
}

// losingACommit runs a job through a proxy. After arm, the proxy lets the server carry out a COMMIT,
// has token 11 take over, and breaks the connection in place of the answer.
func losingACommit(p *shop.Shop, job func(db guard.DB, arm func()) error) error {
	listener := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	successor := guard.DB{SQL: p.Connect(p.Level), Dialect: p.Dialect}
	var armed, replaced atomic.Bool
	var relays sync.WaitGroup
	relay := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", p.Port))
		if err != nil {
			return
		}
		var committing atomic.Bool
		relays.Go(func() {
			defer server.Close()
			forward(server, client, func(data []byte) bool {
				if strings.Contains(strings.ToUpper(string(data)), "COMMIT") && armed.CompareAndSwap(true, false) {
					committing.Store(true)
				}
				return true
			})
		})
		forward(client, server, func([]byte) bool { return !committing.Load() })
		if committing.Load() {
			replaced.Store(successor.Fence(p.Ctx, p.Table, shop.Payroll(11)) == nil)
		}
	}
	relays.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			relays.Go(func() { relay(client) })
		}
	})
	proxied := *p
	proxied.Port = listener.Addr().(*net.TCPAddr).Port
	pool := proxied.Connect(p.Level)

	err := job(guard.DB{SQL: pool, Dialect: p.Dialect}, func() { armed.Store(true) })

	pool.Close()
	listener.Close()
	relays.Wait()
	if !replaced.Load() {
		p.T.Fatalf("the answer to the commit was not lost, or nobody took over: %v", err)
	}
	return err
}

// forward copies until a connection ends, or pass refuses some data.
func forward(to, from net.Conn, pass func([]byte) bool) {
	buffer := make([]byte, 1<<16)
	for {
		n, err := from.Read(buffer)
		if err != nil || !pass(buffer[:n]) {
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}
