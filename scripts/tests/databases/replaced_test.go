package databases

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
)

// A goCase is a test of package guard's Go side on a server.
type goCase struct {
	name     string
	database string // "patient" or "hasty"
	check    func(*shop)
}

// The cases share one server of each kind.
func TestGoCalls(t *testing.T) {
	for _, d := range []guard.Dialect{guard.Postgres, guard.MariaDB, guard.MySQL} {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := newStore(t, d)
			cases := append(replacedCases(), boundCases()...)
			cases = append(cases, leftoverCases()...)
			if s.isMySQL() {
				cases = append(cases, boundMySQLCases()...)
			}
			for _, c := range cases {
				t.Run(c.name, func(t *testing.T) {
					p := s.shop(t, c.database)
					p.db.SQL.SetMaxOpenConns(1) // nothing may need a second connection
					c.check(p)
				})
			}
		})
	}
}

const addOne = "UPDATE @ SET n = n + 1 WHERE tenant = 1"

// replaceBy fences the table with a token, as another process does.
func (p *shop) replaceBy(token uint64) {
	p.t.Helper()
	successor := guard.DB{SQL: p.connect(p.level), Dialect: p.dialect}
	p.want(successor.Fence(p.ctx, p.table, payroll(token)), "")
}

func (p *shop) wantStale(err error) {
	p.t.Helper()
	refused, ok := errors.AsType[*guard.RefusedError](err)
	if !ok || !errors.Is(err, guard.ErrStale) || refused.Resource != p.table {
		p.t.Fatalf("got %v, want a *RefusedError of %s with ErrStale", err, p.table)
	}
}

func (p *shop) wantNoRefusal(err error) {
	p.t.Helper()
	if err == nil || guard.Refusal(err) != nil {
		p.t.Fatalf("got %v, want an error that is no refusal", err)
	}
}

// endSession ends the session of a transaction, as an administrator does.
func (p *shop) endSession(tx executor) {
	p.t.Helper()
	if p.isMySQL() {
		p.want(p.exec(p.observer, fmt.Sprint("KILL ", p.number(tx, "SELECT CONNECTION_ID()"))), "")
		return
	}
	end := fmt.Sprintf("SELECT pg_terminate_backend(%d, 100000)", p.number(tx, "SELECT pg_backend_pid()"))
	p.want(p.exec(p.connect("keeper"), end), "")
}

// replacedInDo writes under token 10, is replaced by token 11, and then calls rest.
func (p *shop) replacedInDo(rest func(*sql.Tx) error) error {
	return p.db.Do(p.ctx, p.table, payroll(10), func(tx *sql.Tx) error {
		p.want(p.exec(tx, addOne), "")
		p.replaceBy(11)
		return rest(tx)
	})
}

func replacedCases() []goCase {
	return []goCase{
		{"Do is replaced between two statements", "hasty", func(p *shop) {
			p.wantStale(p.replacedInDo(func(tx *sql.Tx) error { return p.exec(tx, addOne) }))
			p.wantSum(0)
		}},
		{"Do is replaced before its commit", "hasty", func(p *shop) {
			p.db.Concurrent = true
			p.wantStale(p.replacedInDo(func(*sql.Tx) error { return nil }))
			p.wantSum(0)
		}},
		{"Guard is replaced before a second resource", "hasty", func(p *shop) {
			tx := must(p.db.SQL.BeginTx(p.ctx, nil))
			defer tx.Rollback()
			p.want(p.db.Guard(p.ctx, tx, p.table, payroll(10)), "")
			p.replaceBy(11)
			p.wantStale(p.db.Guard(p.ctx, tx, p.table, payroll(10)))
		}},
		{"a session that ends without a successor is no refusal", "patient", func(p *shop) {
			p.wantNoRefusal(p.db.Do(p.ctx, p.table, payroll(10), func(tx *sql.Tx) error {
				p.endSession(tx)
				return p.exec(tx, addOne)
			}))
			p.want(p.do("@", 9, addOne), "") // looking for a successor has moved no watermark
		}},
		{"a commit whose answer is lost is no refusal", "patient", func(p *shop) {
			err := p.losingACommit(func(db guard.DB, arm func()) error {
				return db.Do(p.ctx, p.table, payroll(10), func(tx *sql.Tx) error {
					arm()
					return p.exec(tx, addOne)
				})
			})
			p.wantNoRefusal(err)
			p.wantSum(1)
		}},
		{"a cancelled Do says why", "patient", func(p *shop) {
			lost := errors.New("the lease is lost")
			ctx, cancel := context.WithCancelCause(p.ctx)
			err := p.db.Do(ctx, p.table, payroll(10), func(tx *sql.Tx) error {
				defer cancel(lost)
				return p.exec(tx, addOne)
			})
			fenceErr := p.db.Fence(ctx, p.table, payroll(10))
			if !errors.Is(err, lost) || !errors.Is(fenceErr, lost) {
				p.t.Errorf("got %v and %v, want the context's cause in both", err, fenceErr)
			}
			p.wantSum(0)
		}},
		{"Do commits although rows were left open", "patient", func(p *shop) {
			p.want(p.db.Do(p.ctx, p.table, payroll(10), func(tx *sql.Tx) error {
				p.want(p.exec(tx, addOne), "")
				must(tx.QueryContext(p.ctx, p.sql("SELECT n FROM @"))).Next()
				time.Sleep(50 * time.Millisecond) // long enough for Do to check its session
				return nil
			}), "")
			p.wantSum(1)
		}},
		{"Refusal knows the driver's errors", "patient", func(p *shop) {
			p.protect("@", "")
			p.replaceBy(11)
			wrongLease := strings.Replace(p.call(p.table, 12), "payroll", "other", 1)
			for statement, want := range map[string]error{
				p.call(p.table, 10):  guard.ErrStale,
				wrongLease:           guard.ErrWrongLease,
				addOne:               guard.ErrTokenRequired,
				"stale_token: LF001": nil,
			} {
				tx := must(p.db.SQL.BeginTx(p.ctx, nil))
				err := p.exec(tx, statement)
				tx.Rollback()
				if got := guard.Refusal(errors.Join(io.EOF, err)); err == nil || got != want {
					p.t.Errorf("%v: got %v, want %v", err, got, want)
				}
			}
		}},
	}
}

func TestRefusalKnowsSQLite(t *testing.T) {
	p := newStore(t, guard.SQLite).shop(t, "patient")
	p.replaceBy(11)
	if err := p.exec(p.db.SQL, p.call(p.table, 10)); guard.Refusal(err) != guard.ErrStale {
		t.Errorf("%v is not taken for a stale token", err)
	}
	p.wantNoRefusal(p.exec(p.db.SQL, "SELECT [stale_token: ] FROM @"))
}

// losingACommit runs a job through a proxy. After arm, the proxy lets the server carry out a COMMIT,
// has token 11 take over, and breaks the connection in place of the answer.
func (p *shop) losingACommit(job func(db guard.DB, arm func()) error) error {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	successor := guard.DB{SQL: p.connect(p.level), Dialect: p.dialect}
	var armed, replaced atomic.Bool
	var relays sync.WaitGroup
	relay := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", p.port))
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
			replaced.Store(successor.Fence(p.ctx, p.table, payroll(11)) == nil)
		}
	}
	relays.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			relays.Go(func() { relay(client) })
		}
	})
	proxied := *p
	proxied.port = listener.Addr().(*net.TCPAddr).Port
	pool := proxied.connect(p.level)

	err := job(guard.DB{SQL: pool, Dialect: p.dialect}, func() { armed.Store(true) })

	pool.Close()
	listener.Close()
	relays.Wait()
	if !replaced.Load() {
		p.t.Fatalf("the answer to the commit was not lost, or nobody took over: %v", err)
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
