package rules

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/shop"
)

// A pause leaves a session somewhere in its transaction, until resume is called.
type pause func(p *shop.Shop, c shop.Session) (resume func())

// paused checks that a successor gets past a former holder, whose change is lost. The successor
// uses plain SQL and does not retry.
func paused(at pause) func(*shop.Shop) {
	return func(p *shop.Shop) {
		p.Protect("@", "")
		p.Want(p.Do("@", 1), "")
		former := p.Begin(p.Call("@", 1), shop.AddToFirst)
		resume := sync.OnceFunc(at(p, former))
		defer resume()
		p.Begin(p.Call("@", 2), shop.AddToFirst, "COMMIT")
		resume()
		wantEnded(p, former)
		p.WantSum(1)
	}
}

func wantEnded(p *shop.Shop, c shop.Session) {
	p.T.Helper()
	if p.Exec(c, "SELECT 1") == nil {
		p.T.Error("the former holder's session goes on")
	}
}

// inState waits until the server sees the session in a state.
func inState(p *shop.Shop, c shop.Session, postgres, mysql string) {
	p.T.Helper()
	query := fmt.Sprintf("SELECT count(*) FROM information_schema.processlist WHERE id = %d AND (%s)", c.ID, mysql)
	if p.Dialect == guard.Postgres {
		query = fmt.Sprintf("SELECT count(*) FROM pg_stat_activity WHERE pid = %d AND state = 'active' AND %s", c.ID, postgres)
	}
	poll.Eventually(p.T, "the pause begins", func() bool { return p.Number(p.Observer, query) > 0 })
}

func background(work func()) (wait func()) {
	var running sync.WaitGroup
	running.Go(work)
	return running.Wait
}

func withPostgres(c shop.Session, work func(*pgconn.PgConn)) {
	c.Raw(func(driver any) error { work(driver.(*stdlib.Conn).Conn().PgConn()); return nil })
}

func idle(*shop.Shop, shop.Session) func() { return func() {} }

func slowStatement(p *shop.Shop, c shop.Session) func() {
	sleep := map[bool]string{true: "SELECT SLEEP(3600)", false: "SELECT pg_sleep(3600)"}[p.IsMySQL()]
	wait := background(func() { p.Exec(c, sleep) })
	inState(p, c, "wait_event = 'PgSleep'", "state = 'User sleep'")
	return wait
}

func receivingRows(p *shop.Shop, c shop.Session) func() {
	query := "SELECT repeat('x', 100000) FROM generate_series(1, 10000)"
	if p.IsMySQL() {
		query = "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 900) SELECT repeat('x', 100000) FROM r"
	}
	rows, err := c.QueryContext(p.Ctx, query)
	p.Want(err, "")
	inState(p, c, "wait_event = 'ClientWrite'", "state IN ('Writing to net', 'Sending to client')")
	return func() { rows.Close() }
}

func sendingRows(p *shop.Shop, c shop.Session) func() {
	r, w := io.Pipe()
	mysql.RegisterReaderHandler(string(p.Dialect)+p.Table, func() io.Reader { return r })
	wait := background(func() {
		if p.IsMySQL() {
			r.CloseWithError(p.Exec(c, "LOAD DATA LOCAL INFILE 'Reader::"+string(p.Dialect)+"@' INTO TABLE @"))
		} else {
			withPostgres(c, func(pg *pgconn.PgConn) { pg.CopyFrom(p.Ctx, r, p.SQL("COPY @ FROM STDIN")) })
		}
		r.Close()
	})
	_, err := io.WriteString(w, "3\t1\n")
	p.Want(err, "")
	inState(p, c, "wait_event = 'ClientRead'", "info LIKE 'LOAD DATA%'")
	return func() { w.Close(); wait() }
}

// inBatch has sent a statement but not its Sync, like psycopg in executemany.
func inBatch(p *shop.Shop, c shop.Session) func() {
	resume := make(chan struct{})
	wait := background(func() {
		withPostgres(c, func(pg *pgconn.PgConn) {
			batch := pg.StartPipeline(p.Ctx)
			batch.SendQueryParams(p.SQL(shop.AddToSecond), nil, nil, nil, nil)
			batch.Flush()
			<-resume
			batch.Sync()
			batch.Close()
		})
	})
	inState(p, c, "wait_event = 'ClientRead'", "")
	return func() { close(resume); wait() }
}

// Each queued transaction would pause as soon as it has the lock. The successor has several connections.
func pausedQueue(p *shop.Shop) {
	former := p.Begin(p.Call("@", 1), shop.AddToFirst)
	var queued []<-chan error
	for range 3 {
		queued = append(queued, p.Waiting(p.Begin(), p.Call("@", 1)))
	}
	done := make(chan error)
	for range 3 {
		go func() { done <- p.Do("@", 1<<40) }()
	}
	p.Want(errors.Join(<-done, <-done, <-done), "")
	for _, guarded := range queued {
		<-guarded
	}
	wantEnded(p, former)
	p.WantSum(0)
}

// One of the two connections has made the call before, which is a shorter path.
func pausedConcurrent(p *shop.Shop) {
	p.Want(p.Do("@", 1), "")
	first, second := p.Begin(p.Call("@", 1), shop.AddToFirst), p.Begin(p.Call("@", 1), "COMMIT", "BEGIN", p.Call("@", 1), shop.AddToSecond)
	p.Want(p.Do("@", 2, shop.AddToFirst, shop.AddToSecond), "")
	wantEnded(p, first)
	wantEnded(p, second)
	p.WantSum(2)
}

// The takeover timeout is an hour, and the guard's owner may end the session.
func limitsIdleTime(p *shop.Shop) {
	c := p.Begin("COMMIT")
	for _, tt := range []struct {
		setting string
		minutes int
	}{{"0", 60}, {"0", 60}, {"30min", 30}, {"2h", 120}} {
		p.Want(p.Exec(c, "BEGIN", "SET LOCAL idle_in_transaction_session_timeout = '"+tt.setting+"'", p.Call("@", 1)), "")
		if got := p.Number(c, "SELECT setting::int / 60000 FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'"); got != tt.minutes {
			p.T.Errorf("with the setting %s, the limit is %d minutes, want %d", tt.setting, got, tt.minutes)
		}
		p.Want(p.Exec(c, "COMMIT"), "")
	}
}

// What the successor did before the guard is kept, or it is told to retry.
func secondResource(p *shop.Shop) {
	former := p.Begin(p.Call("@", 1))
	successor := p.Begin()
	statements := []string{p.Call("first @", 2), shop.AddToFirst, p.Call("@", 2), shop.AddToSecond, "COMMIT"}
	err := p.Exec(successor, statements...)
	if p.IsMySQL() {
		p.Want(err, "40001")
		for shop.Retryable(err) { // on a slow machine, ending the former holder can take another timeout
			err = p.Exec(successor, append([]string{"ROLLBACK", "BEGIN"}, statements...)...)
		}
	}
	p.Want(err, "")
	wantEnded(p, former)
	p.WantSum(2)
}

// A successor that would give up before the takeover timeout ends the former holder sooner.
func shortLockTimeout(p *shop.Shop) {
	former := p.Begin(p.Call("@", 1), shop.AddToFirst)
	timeout := map[bool]string{true: "SET innodb_lock_wait_timeout = 1", false: "SET LOCAL lock_timeout = '1s'"}[p.IsMySQL()]
	successor := p.Begin()
	poll.Eventually(p.T, "the successor is accepted", func() bool {
		return p.Exec(successor, "ROLLBACK", "BEGIN", timeout, p.Call("@", 2), "COMMIT") == nil
	})
	wantEnded(p, former)
}

// The former holder runs transactions back to back, until it is refused.
func busy(p *shop.Shop) {
	p.Want(p.Do("@", 1), "")
	var made atomic.Int64
	done := make(chan error, 2)
	for _, write := range []string{shop.AddToFirst, shop.AddToSecond} {
		go func() {
			for {
				err := p.Do("@", 1, write)
				if err == nil {
					made.Add(1)
				} else if !shop.Retryable(err) {
					done <- err
					return
				}
				if p.Dialect == guard.SQLite {
					time.Sleep(time.Millisecond) // its lock has no queue
				}
			}
		}()
	}
	poll.Eventually(p.T, "the former holder is busy", func() bool { return made.Load() >= 10 || len(done) > 0 })
	var seen int
	p.Want(p.DB.Do(p.Ctx, p.Table, shop.Payroll(2), func(tx *sql.Tx) error { seen = p.Number(tx, "SELECT sum(n) FROM @"); return nil }), "")
	p.Want(<-done, "stale")
	p.Want(<-done, "stale")
	p.WantSum(seen)
	p.WantSum(int(made.Load()))
}

// The former holder tries to commit between each snapshot of the successor and its guard.
func commitBeforeEachAttempt(p *shop.Shop) {
	successor := p.Begin()
	for range 50 {
		if err := p.Do("@", 1, shop.AddToFirst); !errors.Is(err, guard.ErrStale) && !shop.Retryable(err) {
			p.Want(err, "")
		}
		err := p.Exec(successor, p.Call("@", 2))
		if !shop.Retryable(err) {
			p.Want(err, "")
			p.WantSum(p.Number(successor, "SELECT sum(n) FROM @"))
			return
		}
		p.Want(p.Exec(successor, "ROLLBACK", "BEGIN", "SELECT 1"), "")
	}
	p.T.Error("the successor starves")
}

// A holder in its first, slow transaction is not ended by its own token, an older one, or another
// lease. Nor is a connection that had an older token before, and now does something else.
func sparesTheInnocent(p *shop.Shop) {
	reused := p.Begin(p.Call("@", 1), p.Call("other @", 1), "COMMIT", "BEGIN", p.Call("other @", 1))
	holder := p.Begin(p.Call("@", 5), shop.AddToFirst)
	ctx, cancel := context.WithCancel(p.Ctx)
	defer cancel()
	otherLease := background(func() { p.DB.Fence(ctx, p.Table, guard.Token{Lease: "other", Number: 9}) })
	older := p.Waiting(p.Begin(), p.Call("@", 3)) // first, since the next one may end it
	own := p.Waiting(p.Begin(), p.Call("@", 5)+"; COMMIT")
	time.Sleep(2 * shop.TakeoverTimeouts[p.Database]) // a delay can hide the fault, but not fail the test
	p.Want(p.Exec(holder, "COMMIT"), "")
	p.Want(p.Exec(reused, "ROLLBACK"), "")
	otherLease()
	if err := <-own; !shop.Retryable(err) {
		p.Want(err, "")
	}
	if err := <-older; err == nil {
		p.T.Error("the older token was accepted")
	}
	p.WantSum(1)
}
