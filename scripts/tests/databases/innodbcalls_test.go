//go:build !only

package databases

import (
	"fmt"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
)

// innodbCalls tests the calls of MariaDB and MySQL in savepoints, after reads, and when they are cancelled.
func innodbCalls(t *testing.T, s store) {
	s.level = "repeatable_read"
	for database := range takeoverTimeouts {
		s.client("GRANT EXECUTE ON PROCEDURE fencepost_guard_nested TO "+s.level, database)
	}
	cases := []rule{
		{"a nested refusal keeps the other writes", innodb, "patient", nestedRefusal},
		{"a nested call that takes over loses its transaction loudly", innodb, "hasty", nestedTakeover},
		{"a successor ends a refused nested caller", innodb, "hasty", refusedAndPaused},
		{"a successor ends a holder behind a savepoint", innodb, "hasty", undoneGuard},
		{"and a concurrent one", innodb, "hasty", concurrently(undoneGuard)},
		{"and one that has guarded another resource without auto-commit", innodb, "hasty", concurrently(undoneSecondGuard)},
		{"a search among too many calls ends nobody", innodb, "hasty", crowdedMarks},
		{"a lock timeout leaves nothing behind", innodb, "patient", timedOutCall},
		{"a statement timeout does not prevent a takeover", []guard.Dialect{guard.MariaDB}, "patient", statementTimeout},
		{"a read before the guard", innodb, "patient", readBeforeGuard},
		{"a read before the concurrent guard", innodb, "patient", concurrently(readBeforeGuard)},
		{"several guards hide no commit", innodb, "patient", severalGuards},
		{"a cancelled call allows nothing", innodb, "patient", cancelledCall},
	}
	for _, c := range cases {
		if len(c.dialects) > 1 || c.dialects[0] == s.dialect {
			t.Run(c.name, func(t *testing.T) { c.check(s.shop(t, c.database)) })
		}
	}
}

func nestedCall(resource string, token int) string {
	return fmt.Sprintf("CALL fencepost_guard_nested('%s', 'payroll', %d)", resource, token)
}

// An ORM gives each tenant a savepoint. Tenant 3 has a newer holder.
func nestedRefusal(p *shop) {
	p.own("INSERT INTO @ VALUES (3, 0), (4, 0)")
	p.protect("@", "tenant")
	p.want(p.do("@/3", 9), "")
	c := p.begin()
	for tenant := 1; tenant <= 4; tenant++ {
		write := fmt.Sprint("UPDATE @ SET n = n + 1 WHERE tenant = ", tenant)
		err := p.exec(c, "SAVEPOINT tenant", nestedCall(fmt.Sprint("@/", tenant), 5), write)
		if tenant == 3 {
			p.want(err, "stale_token")
			p.want(p.exec(c, write), "token_required")
			err = p.exec(c, "ROLLBACK TO SAVEPOINT tenant")
		}
		p.want(err, "")
		p.want(p.exec(c, "RELEASE SAVEPOINT tenant"), "")
	}
	p.want(p.exec(c, "COMMIT"), "")
	p.wantSum(3)
	p.want(p.exec(c, nestedCall("@/1", 5)), "inside a transaction")
	p.want(p.exec(c, "BEGIN", p.call("@/1", 5), addToFirst, "COMMIT"), "")
}

func nestedTakeover(p *shop) {
	former := p.begin(p.call("@/2", 1))
	work := []string{"SAVEPOINT a", nestedCall("@/1", 2), addToFirst, "SAVEPOINT b", nestedCall("@/2", 2), addToSecond}
	successor := p.begin()
	if p.exec(successor, work...) == nil || p.exec(successor, "COMMIT") == nil {
		p.t.Fatal("the successor lost its first write, and could still commit")
	}
	p.wantEnded(former)
	p.begin(append(work, "COMMIT")...)
	p.wantSum(2)
}

func refusedAndPaused(p *shop) {
	p.want(p.do("@", 2), "")
	former := p.begin(addToSecond, "SAVEPOINT s")
	p.want(p.exec(former, nestedCall("@", 1)), "stale_token")
	p.want(p.do("@", 2, addToFirst), "")
	p.wantEnded(former)
}

// The former holder's token is the resource's first, its current one, or a newer one.
func undoneGuard(p *shop) {
	undo := func(resource string, token uint64, write string) session {
		return p.begin("SELECT * FROM @", "SAVEPOINT s", p.call(resource, token), write, "ROLLBACK TO SAVEPOINT s")
	}
	p.want(p.do("a bystander of @", 1), "")
	bystanders := []session{p.begin("SELECT * FROM @"), p.begin(p.call("a bystander of @", 1), "COMMIT", "BEGIN",
		"SELECT * FROM @", "SAVEPOINT s", p.call("a bystander of @", 1), "ROLLBACK TO SAVEPOINT s")}
	for _, token := range []uint64{1, 2, 4} {
		former := undo("@", token, addToFirst)
		p.begin(p.call("@", token+1), addToFirst, "COMMIT")
		p.wantEnded(former)
	}
	p.wantSum(3)

	// A stale token ends nobody.
	holder := undo("@", 5, addToFirst)
	if p.exec(p.begin("SET innodb_lock_wait_timeout = 1"), p.call("@", 4)) == nil {
		p.t.Error("the stale token was accepted")
	}
	for _, c := range append(bystanders, holder) {
		p.want(p.exec(c, "COMMIT"), "")
	}
}

// Django and SQLAlchemy send no BEGIN. MySQL then counts no savepoint before the first use of a table.
func undoneSecondGuard(p *shop) {
	p.want(p.do("before @", 1), "")
	p.want(p.do("@", 1), "")
	former := p.begin("COMMIT", "SET autocommit = 0", p.call("before @", 1), "SAVEPOINT s", p.call("@", 1), "ROLLBACK TO SAVEPOINT s")

	p.want(p.do("@", 2, addToFirst), "")

	p.wantEnded(former)
}

// A bystander's calls write over every group of marks, and some of them twice.
func crowdedMarks(p *shop) {
	p.want(p.do("@", 1), "")
	former := p.begin("SELECT * FROM @", "SAVEPOINT s", p.call("@", 1), "ROLLBACK TO SAVEPOINT s")
	bystander := p.begin()
	for i := range 300 {
		p.want(p.exec(bystander, nestedCall(fmt.Sprint("crowd of @/", i), 1)), "")
	}

	p.want(p.exec(p.begin("SET innodb_lock_wait_timeout = 1"), p.call("@", 2)), "Lock wait timeout")

	p.want(p.exec(bystander, "COMMIT"), "")
	p.want(p.do("@", 2, addToFirst), "")
	p.wantEnded(former)
}

// The call waits for a transaction of its own token, which it may not end.
func timedOutCall(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 2), "")
	holder := p.begin(p.call("@", 2))
	c := p.begin("SET innodb_lock_wait_timeout = 1")

	p.want(p.exec(c, p.call("@", 2)), "Lock wait timeout")

	p.want(p.exec(holder, "COMMIT"), "")
	p.want(p.exec(c, addToFirst), "READ ONLY")
	p.want(p.exec(c, "ROLLBACK", "BEGIN", p.call("@", 2), addToFirst, "COMMIT", "BEGIN", "SELECT * FROM @"), "")
	p.want(p.do("@", 2, addToFirst), "") // which would wait if that read had been SERIALIZABLE
	p.wantSum(2)
	var timeout int
	p.want(c.QueryRowContext(p.ctx, "SELECT @@innodb_lock_wait_timeout").Scan(&timeout), "")
	if timeout != 1 {
		p.t.Errorf("the session's lock timeout is %d s, want 1 s", timeout)
	}
}

// The takeover timeout is an hour. On a slow machine, an attempt can run out of time.
func statementTimeout(p *shop) {
	for i, seconds := range []string{"2.5", "0.8"} {
		token := uint64(2*i + 1)
		former, successor := p.begin(p.call("@", token), addToFirst), p.begin()
		poll.Eventually(p.t, "the successor is accepted", func() bool {
			return p.exec(successor, "ROLLBACK", "BEGIN", "SET max_statement_time = "+seconds, p.call("@", token+1), "COMMIT") == nil
		})
		p.wantEnded(former)
	}
}

// The successor reads, the former holder commits, and then the successor guards.
func readBeforeGuard(p *shop) {
	for i, anotherConnectionFences := range []bool{false, true} {
		old := uint64(10*i + 1)
		p.want(p.do("@", old), "")
		successor := p.begin(p.call("@", old), "COMMIT", "BEGIN", "SELECT * FROM @")
		p.want(p.do("@", old, addToFirst), "")
		if anotherConnectionFences {
			p.want(p.do("@", old+1), "")
		}
		p.want(p.exec(successor, p.call("@", old+1)), "40001")
		p.want(p.exec(successor, "ROLLBACK", "BEGIN", "SELECT * FROM @", p.call("@", old+1)), "")
		if got := p.number(successor, "SELECT sum(n) FROM @"); got != i+1 {
			p.t.Fatalf("the successor sees %d of %d changes", got, i+1)
		}
		p.want(p.exec(successor, "COMMIT"), "")
	}
	p.want(p.exec(p.begin("SELECT * FROM @"), p.call("@", 1)), "stale_token")
}

// The last of several guards waits for a commit of its own token. The earlier guards must not
// have taken the snapshot, unless the transaction is told to retry. That may happen once for a connection.
func severalGuards(p *shop) {
	p.want(p.do("@", 1), "")
	for count := 1; count <= 2; count++ {
		var earlier []string
		for i := range count {
			earlier = append(earlier, p.call(fmt.Sprint("@ ", i), 1))
		}
		c := p.begin()
		for attempt := range 2 {
			other := p.begin(p.call("@", 1), addToFirst)
			p.want(p.exec(c, earlier...), "")
			guarded := p.waiting(c, p.call("@", 1))
			p.want(p.exec(other, "COMMIT"), "")
			if err := <-guarded; retryable(err) && count > 1 && attempt == 0 {
				p.want(p.exec(c, "ROLLBACK", "BEGIN", strings.Join(earlier, ";"), p.call("@", 1)), "")
			} else {
				p.want(err, "")
			}
			p.wantSum(p.number(c, "SELECT sum(n) FROM @"))
			p.want(p.exec(c, "COMMIT", "BEGIN"), "")
		}
	}
}

// The call is cancelled while it waits for the watermark, before it has compared its stale token.
func cancelledCall(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 2), "")
	administrator := must(p.observer.BeginTx(p.ctx, nil))
	defer administrator.Rollback()
	p.want(p.exec(administrator, "SELECT * FROM fencepost_watermarks WHERE resource = '@' FOR UPDATE"), "")
	const ownTimeout = 7200 // above the takeover timeout, which the guard sets while it waits
	c := p.begin(fmt.Sprint("SET innodb_lock_wait_timeout = ", ownTimeout))
	guarded := p.waiting(c, p.call("@", 1))
	poll.Eventually(p.t, "the guard waits for the watermark", func() bool {
		return p.number(p.observer, fmt.Sprint("SELECT count(*) FROM information_schema.processlist WHERE info LIKE 'INSERT INTO fencepost_watermarks%' AND id = ", c.id)) > 0
	})
	p.want(p.exec(p.observer, fmt.Sprint("KILL QUERY ", c.id)), "")
	p.want(<-guarded, "interrupted")
	p.want(administrator.Rollback(), "")

	if p.exec(c, addToFirst) == nil {
		p.t.Error("the stale token could write")
	}
	p.want(p.exec(c, "COMMIT"), "")
	var timeout int
	p.want(c.QueryRowContext(p.ctx, "SELECT @@innodb_lock_wait_timeout").Scan(&timeout), "")
	if timeout != ownTimeout && p.dialect == guard.MariaDB { // in MySQL, that is a known limit
		p.t.Errorf("the session's lock timeout is %d s, want %d s", timeout, ownTimeout)
	}
	p.want(p.do("@", 2, addToFirst), "")
	p.wantSum(1)
}
