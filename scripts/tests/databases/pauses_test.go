package databases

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
)

// A pause leaves a session somewhere in its transaction, until resume is called.
type pause func(p *shop, c session) (resume func())

// paused checks that a successor gets past a former holder, whose change is lost. The successor
// uses plain SQL and does not retry.
func paused(at pause) func(*shop) {
	return func(p *shop) {
		p.protect("@", "")
		p.want(p.do("@", 1), "")
		former := p.begin(p.call("@", 1), addToFirst)
		resume := sync.OnceFunc(at(p, former))
		defer resume()
		p.begin(p.call("@", 2), addToFirst, "COMMIT")
		resume()
		p.wantEnded(former)
		p.wantSum(1)
	}
}

func (p *shop) wantEnded(c session) {
	p.t.Helper()
	if p.exec(c, "SELECT 1") == nil {
		p.t.Error("the former holder's session goes on")
	}
}

// inState waits until the server sees the session in a state.
func (p *shop) inState(c session, postgres, mysql string) {
	p.t.Helper()
	query := fmt.Sprintf("SELECT count(*) FROM information_schema.processlist WHERE id = %d AND (%s)", c.id, mysql)
	if p.dialect == guard.Postgres {
		query = fmt.Sprintf("SELECT count(*) FROM pg_stat_activity WHERE pid = %d AND state = 'active' AND %s", c.id, postgres)
	}
	poll.Eventually(p.t, "the pause begins", func() bool { return p.number(p.observer, query) > 0 })
}

func background(work func()) (wait func()) {
	var running sync.WaitGroup
	running.Go(work)
	return running.Wait
}

func withPostgres(c session, work func(*pgconn.PgConn)) {
	c.Raw(func(driver any) error { work(driver.(*stdlib.Conn).Conn().PgConn()); return nil })
}

func idle(*shop, session) func() { return func() {} }

func slowStatement(p *shop, c session) func() {
	sleep := map[bool]string{true: "SELECT SLEEP(3600)", false: "SELECT pg_sleep(3600)"}[p.isMySQL()]
	wait := background(func() { p.exec(c, sleep) })
	p.inState(c, "wait_event = 'PgSleep'", "state = 'User sleep'")
	return wait
}

func receivingRows(p *shop, c session) func() {
	query := "SELECT repeat('x', 100000) FROM generate_series(1, 10000)"
	if p.isMySQL() {
		query = "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 900) SELECT repeat('x', 100000) FROM r"
	}
	rows, err := c.QueryContext(p.ctx, query)
	p.want(err, "")
	p.inState(c, "wait_event = 'ClientWrite'", "state IN ('Writing to net', 'Sending to client')")
	return func() { rows.Close() }
}

func sendingRows(p *shop, c session) func() {
	r, w := io.Pipe()
	mysql.RegisterReaderHandler(string(p.dialect)+p.table, func() io.Reader { return r })
	wait := background(func() {
		if p.isMySQL() {
			r.CloseWithError(p.exec(c, "LOAD DATA LOCAL INFILE 'Reader::"+string(p.dialect)+"@' INTO TABLE @"))
		} else {
			withPostgres(c, func(pg *pgconn.PgConn) { pg.CopyFrom(p.ctx, r, p.sql("COPY @ FROM STDIN")) })
		}
		r.Close()
	})
	_, err := io.WriteString(w, "3\t1\n")
	p.want(err, "")
	p.inState(c, "wait_event = 'ClientRead'", "info LIKE 'LOAD DATA%'")
	return func() { w.Close(); wait() }
}

// inBatch has sent a statement but not its Sync, like psycopg in executemany.
func inBatch(p *shop, c session) func() {
	resume := make(chan struct{})
	wait := background(func() {
		withPostgres(c, func(pg *pgconn.PgConn) {
			batch := pg.StartPipeline(p.ctx)
			batch.SendQueryParams(p.sql(addToSecond), nil, nil, nil, nil)
			batch.Flush()
			<-resume
			batch.Sync()
			batch.Close()
		})
	})
	p.inState(c, "wait_event = 'ClientRead'", "")
	return func() { close(resume); wait() }
}

// Each queued transaction would pause as soon as it has the lock. The successor has several connections.
func pausedQueue(p *shop) {
	former := p.begin(p.call("@", 1), addToFirst)
	var queued []<-chan error
	for range 3 {
		queued = append(queued, p.waiting(p.begin(), p.call("@", 1)))
	}
	done := make(chan error)
	for range 3 {
		go func() { done <- p.do("@", 1<<40) }()
	}
	p.want(errors.Join(<-done, <-done, <-done), "")
	for _, guarded := range queued {
		<-guarded
	}
	p.wantEnded(former)
	p.wantSum(0)
}

// One of the two connections has made the call before, which is a shorter path.
func pausedConcurrent(p *shop) {
	p.want(p.do("@", 1), "")
	first, second := p.begin(p.call("@", 1), addToFirst), p.begin(p.call("@", 1), "COMMIT", "BEGIN", p.call("@", 1), addToSecond)
	p.want(p.do("@", 2, addToFirst, addToSecond), "")
	p.wantEnded(first)
	p.wantEnded(second)
	p.wantSum(2)
}

// The takeover timeout is an hour, and the guard's owner may end the session.
func limitsIdleTime(p *shop) {
	c := p.begin("COMMIT")
	for _, tt := range []struct {
		setting string
		minutes int
	}{{"0", 60}, {"0", 60}, {"30min", 30}, {"2h", 120}} {
		p.want(p.exec(c, "BEGIN", "SET LOCAL idle_in_transaction_session_timeout = '"+tt.setting+"'", p.call("@", 1)), "")
		if got := p.number(c, "SELECT setting::int / 60000 FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'"); got != tt.minutes {
			p.t.Errorf("with the setting %s, the limit is %d minutes, want %d", tt.setting, got, tt.minutes)
		}
		p.want(p.exec(c, "COMMIT"), "")
	}
}

// What the successor did before the guard is kept, or it is told to retry.
func secondResource(p *shop) {
	former := p.begin(p.call("@", 1))
	successor := p.begin()
	statements := []string{p.call("first @", 2), addToFirst, p.call("@", 2), addToSecond, "COMMIT"}
	err := p.exec(successor, statements...)
	if p.isMySQL() {
		p.want(err, "40001")
		for retryable(err) { // on a slow machine, ending the former holder can take another timeout
			err = p.exec(successor, append([]string{"ROLLBACK", "BEGIN"}, statements...)...)
		}
	}
	p.want(err, "")
	p.wantEnded(former)
	p.wantSum(2)
}

// A successor that would give up before the takeover timeout ends the former holder sooner.
func shortLockTimeout(p *shop) {
	former := p.begin(p.call("@", 1), addToFirst)
	timeout := map[bool]string{true: "SET innodb_lock_wait_timeout = 1", false: "SET LOCAL lock_timeout = '1s'"}[p.isMySQL()]
	successor := p.begin()
	poll.Eventually(p.t, "the successor is accepted", func() bool {
		return p.exec(successor, "ROLLBACK", "BEGIN", timeout, p.call("@", 2), "COMMIT") == nil
	})
	p.wantEnded(former)
}

// The former holder runs transactions back to back, until it is refused.
func busy(p *shop) {
	p.want(p.do("@", 1), "")
	var made atomic.Int64
	done := make(chan error, 2)
	for _, write := range []string{addToFirst, addToSecond} {
		go func() {
			for {
				err := p.do("@", 1, write)
				if err == nil {
					made.Add(1)
				} else if !retryable(err) {
					done <- err
					return
				}
				if p.dialect == guard.SQLite {
					time.Sleep(time.Millisecond) // its lock has no queue
				}
			}
		}()
	}
	poll.Eventually(p.t, "the former holder is busy", func() bool { return made.Load() >= 10 || len(done) > 0 })
	var seen int
	p.want(p.db.Do(p.ctx, p.table, payroll(2), func(tx *sql.Tx) error { seen = p.number(tx, "SELECT sum(n) FROM @"); return nil }), "")
	p.want(<-done, "stale")
	p.want(<-done, "stale")
	p.wantSum(seen)
	p.wantSum(int(made.Load()))
}

// The former holder tries to commit between each snapshot of the successor and its guard.
func commitBeforeEachAttempt(p *shop) {
	successor := p.begin()
	for range 50 {
		if err := p.do("@", 1, addToFirst); !errors.Is(err, guard.ErrStale) && !retryable(err) {
			p.want(err, "")
		}
		err := p.exec(successor, p.call("@", 2))
		if !retryable(err) {
			p.want(err, "")
			p.wantSum(p.number(successor, "SELECT sum(n) FROM @"))
			return
		}
		p.want(p.exec(successor, "ROLLBACK", "BEGIN", "SELECT 1"), "")
	}
	p.t.Error("the successor starves")
}

// A holder in its first, slow transaction is not ended by its own token, an older one, or another
// lease. Nor is a connection that had an older token before, and now does something else.
func sparesTheInnocent(p *shop) {
	reused := p.begin(p.call("@", 1), p.call("other @", 1), "COMMIT", "BEGIN", p.call("other @", 1))
	holder := p.begin(p.call("@", 5), addToFirst)
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	otherLease := background(func() { p.db.Fence(ctx, p.table, guard.Token{Lease: "other", Number: 9}) })
	older := p.waiting(p.begin(), p.call("@", 3)) // first, since the next one may end it
	own := p.waiting(p.begin(), p.call("@", 5)+"; COMMIT")
	time.Sleep(2 * takeoverTimeouts[p.database]) // a delay can hide the fault, but not fail the test
	p.want(p.exec(holder, "COMMIT"), "")
	p.want(p.exec(reused, "ROLLBACK"), "")
	otherLease()
	if err := <-own; !retryable(err) {
		p.want(err, "")
	}
	if err := <-older; err == nil {
		p.t.Error("the older token was accepted")
	}
	p.wantSum(1)
}
