package rules

import (
	"fmt"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// innodbCalls tests the calls of MariaDB and MySQL in savepoints, after reads, and when they are cancelled.
func innodbCalls(t *testing.T, s shop.Store) {
	s.Level = "repeatable_read"
	for database := range shop.TakeoverTimeouts {
		s.Client("GRANT EXECUTE ON PROCEDURE fencepost_guard_nested TO "+s.Level, database)
	}
	cases := []rule{
		{"a nested refusal keeps the other writes", dbserver.InnoDB, "patient", nestedRefusal},
		{"a nested call that takes over loses its transaction loudly", dbserver.InnoDB, "hasty", nestedTakeover},
		{"a successor ends a refused nested caller", dbserver.InnoDB, "hasty", refusedAndPaused},
		{"a successor ends a holder behind a savepoint", dbserver.InnoDB, "hasty", undoneGuard},
		{"and a concurrent one", dbserver.InnoDB, "hasty", concurrently(undoneGuard)},
		{"and one that has guarded another resource without auto-commit", dbserver.InnoDB, "hasty", concurrently(undoneSecondGuard)},
		{"a search among too many calls ends nobody", dbserver.InnoDB, "hasty", crowdedMarks},
		{"a lock timeout leaves nothing behind", dbserver.InnoDB, "patient", timedOutCall},
		{"a statement timeout does not prevent a takeover", []guard.Dialect{guard.MariaDB}, "patient", statementTimeout},
		{"a read before the guard", dbserver.InnoDB, "patient", readBeforeGuard},
		{"a read before the concurrent guard", dbserver.InnoDB, "patient", concurrently(readBeforeGuard)},
		{"several guards hide no commit", dbserver.InnoDB, "patient", severalGuards},
		{"a cancelled call allows nothing", dbserver.InnoDB, "patient", cancelledCall},
	}
	for _, c := range cases {
		if len(c.dialects) > 1 || c.dialects[0] == s.Dialect {
			t.Run(c.name, func(t *testing.T) { c.check(s.Shop(t, c.database)) })
		}
	}
}

func nestedCall(resource string, token int) string {
	return fmt.Sprintf("CALL fencepost_guard_nested('%s', 'payroll', %d)", resource, token)
}

// An ORM gives each tenant a savepoint. Tenant 3 has a newer holder.
func nestedRefusal(p *shop.Shop) {
	p.Own("INSERT INTO @ VALUES (3, 0), (4, 0)")
	p.Protect("@", "tenant")
	p.Want(p.Do("@/3", 9), "")
	c := p.Begin()
	for tenant := 1; tenant <= 4; tenant++ {
		write := fmt.Sprint("UPDATE @ SET n = n + 1 WHERE tenant = ", tenant)
		err := p.Exec(c, "SAVEPOINT tenant", nestedCall(fmt.Sprint("@/", tenant), 5), write)
		if tenant == 3 {
			p.Want(err, "stale_token")
			p.Want(p.Exec(c, write), "token_required")
			err = p.Exec(c, "ROLLBACK TO SAVEPOINT tenant")
		}
		p.Want(err, "")
		p.Want(p.Exec(c, "RELEASE SAVEPOINT tenant"), "")
	}
	p.Want(p.Exec(c, "COMMIT"), "")
	p.WantSum(3)
	p.Want(p.Exec(c, nestedCall("@/1", 5)), "inside a transaction")
	p.Want(p.Exec(c, "BEGIN", p.Call("@/1", 5), shop.AddToFirst, "COMMIT"), "")
}

func nestedTakeover(p *shop.Shop) {
	former := p.Begin(p.Call("@/2", 1))
	work := []string{"SAVEPOINT a", nestedCall("@/1", 2), shop.AddToFirst, "SAVEPOINT b", nestedCall("@/2", 2), shop.AddToSecond}
	successor := p.Begin()
	if p.Exec(successor, work...) == nil || p.Exec(successor, "COMMIT") == nil {
		p.T.Fatal("the successor lost its first write, and could still commit")
	}
	wantEnded(p, former)
	p.Begin(append(work, "COMMIT")...)
	p.WantSum(2)
}

func refusedAndPaused(p *shop.Shop) {
	p.Want(p.Do("@", 2), "")
	former := p.Begin(shop.AddToSecond, "SAVEPOINT s")
	p.Want(p.Exec(former, nestedCall("@", 1)), "stale_token")
	p.Want(p.Do("@", 2, shop.AddToFirst), "")
	wantEnded(p, former)
}

// The former holder's token is the resource's first, its current one, or a newer one.
func undoneGuard(p *shop.Shop) {
	undo := func(resource string, token uint64, write string) shop.Session {
		return p.Begin("SELECT * FROM @", "SAVEPOINT s", p.Call(resource, token), write, "ROLLBACK TO SAVEPOINT s")
	}
	p.Want(p.Do("a bystander of @", 1), "")
	bystanders := []shop.Session{p.Begin("SELECT * FROM @"), p.Begin(p.Call("a bystander of @", 1), "COMMIT", "BEGIN",
		"SELECT * FROM @", "SAVEPOINT s", p.Call("a bystander of @", 1), "ROLLBACK TO SAVEPOINT s")}
	for _, token := range []uint64{1, 2, 4} {
		former := undo("@", token, shop.AddToFirst)
		p.Begin(p.Call("@", token+1), shop.AddToFirst, "COMMIT")
		wantEnded(p, former)
	}
	p.WantSum(3)

	// A stale token ends nobody.
	holder := undo("@", 5, shop.AddToFirst)
	if p.Exec(p.Begin("SET innodb_lock_wait_timeout = 1"), p.Call("@", 4)) == nil {
		p.T.Error("the stale token was accepted")
	}
	for _, c := range append(bystanders, holder) {
		p.Want(p.Exec(c, "COMMIT"), "")
	}
}

// Django and SQLAlchemy send no BEGIN. MySQL then counts no savepoint before the first use of a table.
func undoneSecondGuard(p *shop.Shop) {
	p.Want(p.Do("before @", 1), "")
	p.Want(p.Do("@", 1), "")
	former := p.Begin("COMMIT", "SET autocommit = 0", p.Call("before @", 1), "SAVEPOINT s", p.Call("@", 1), "ROLLBACK TO SAVEPOINT s")

	p.Want(p.Do("@", 2, shop.AddToFirst), "")

	wantEnded(p, former)
}

// A bystander's calls write over every group of marks, and some of them twice.
func crowdedMarks(p *shop.Shop) {
	p.Want(p.Do("@", 1), "")
	former := p.Begin("SELECT * FROM @", "SAVEPOINT s", p.Call("@", 1), "ROLLBACK TO SAVEPOINT s")
	bystander := p.Begin()
	for i := range 300 {
		p.Want(p.Exec(bystander, nestedCall(fmt.Sprint("crowd of @/", i), 1)), "")
	}

	p.Want(p.Exec(p.Begin("SET innodb_lock_wait_timeout = 1"), p.Call("@", 2)), "Lock wait timeout")

	p.Want(p.Exec(bystander, "COMMIT"), "")
	p.Want(p.Do("@", 2, shop.AddToFirst), "")
	wantEnded(p, former)
}

// The call waits for a transaction of its own token, which it may not end.
func timedOutCall(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 2), "")
	holder := p.Begin(p.Call("@", 2))
	c := p.Begin("SET innodb_lock_wait_timeout = 1")

	p.Want(p.Exec(c, p.Call("@", 2)), "Lock wait timeout")

	p.Want(p.Exec(holder, "COMMIT"), "")
	p.Want(p.Exec(c, shop.AddToFirst), "READ ONLY")
	p.Want(p.Exec(c, "ROLLBACK", "BEGIN", p.Call("@", 2), shop.AddToFirst, "COMMIT", "BEGIN", "SELECT * FROM @"), "")
	p.Want(p.Do("@", 2, shop.AddToFirst), "") // which would wait if that read had been SERIALIZABLE
	p.WantSum(2)
	var timeout int
	p.Want(c.QueryRowContext(p.Ctx, "SELECT @@innodb_lock_wait_timeout").Scan(&timeout), "")
	if timeout != 1 {
		p.T.Errorf("the session's lock timeout is %d s, want 1 s", timeout)
	}
}

// The takeover timeout is an hour. On a slow machine, an attempt can run out of time.
func statementTimeout(p *shop.Shop) {
	for i, seconds := range []string{"2.5", "0.8"} {
		token := uint64(2*i + 1)
		former, successor := p.Begin(p.Call("@", token), shop.AddToFirst), p.Begin()
		poll.Eventually(p.T, "the successor is accepted", func() bool {
			return p.Exec(successor, "ROLLBACK", "BEGIN", "SET max_statement_time = "+seconds, p.Call("@", token+1), "COMMIT") == nil
		})
		wantEnded(p, former)
	}
}

// The successor reads, the former holder commits, and then the successor guards.
func readBeforeGuard(p *shop.Shop) {
	for i, anotherConnectionFences := range []bool{false, true} {
		old := uint64(10*i + 1)
		p.Want(p.Do("@", old), "")
		successor := p.Begin(p.Call("@", old), "COMMIT", "BEGIN", "SELECT * FROM @")
		p.Want(p.Do("@", old, shop.AddToFirst), "")
		if anotherConnectionFences {
			p.Want(p.Do("@", old+1), "")
		}
		p.Want(p.Exec(successor, p.Call("@", old+1)), "40001")
		p.Want(p.Exec(successor, "ROLLBACK", "BEGIN", "SELECT * FROM @", p.Call("@", old+1)), "")
		if got := p.Number(successor, "SELECT sum(n) FROM @"); got != i+1 {
			p.T.Fatalf("the successor sees %d of %d changes", got, i+1)
		}
		p.Want(p.Exec(successor, "COMMIT"), "")
	}
	p.Want(p.Exec(p.Begin("SELECT * FROM @"), p.Call("@", 1)), "stale_token")
}

// The last of several guards waits for a commit of its own token. The earlier guards must not
// have taken the snapshot, unless the transaction is told to retry. That may happen once for a connection.
func severalGuards(p *shop.Shop) {
	p.Want(p.Do("@", 1), "")
	for count := 1; count <= 2; count++ {
		var earlier []string
		for i := range count {
			earlier = append(earlier, p.Call(fmt.Sprint("@ ", i), 1))
		}
		c := p.Begin()
		for attempt := range 2 {
			other := p.Begin(p.Call("@", 1), shop.AddToFirst)
			p.Want(p.Exec(c, earlier...), "")
			guarded := p.Waiting(c, p.Call("@", 1))
			p.Want(p.Exec(other, "COMMIT"), "")
			if err := <-guarded; shop.Retryable(err) && count > 1 && attempt == 0 {
				p.Want(p.Exec(c, "ROLLBACK", "BEGIN", strings.Join(earlier, ";"), p.Call("@", 1)), "")
			} else {
				p.Want(err, "")
			}
			p.WantSum(p.Number(c, "SELECT sum(n) FROM @"))
			p.Want(p.Exec(c, "COMMIT", "BEGIN"), "")
		}
	}
}

// The call is cancelled while it waits for the watermark, before it has compared its stale token.
func cancelledCall(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 2), "")
	administrator := must.Get(p.Observer.BeginTx(p.Ctx, nil))
	defer administrator.Rollback()
	p.Want(p.Exec(administrator, "SELECT * FROM fencepost_watermarks WHERE resource = '@' FOR UPDATE"), "")
	const ownTimeout = 7200 // above the takeover timeout, which the guard sets while it waits
	c := p.Begin(fmt.Sprint("SET innodb_lock_wait_timeout = ", ownTimeout))
	guarded := p.Waiting(c, p.Call("@", 1))
	poll.Eventually(p.T, "the guard waits for the watermark", func() bool {
		return p.Number(p.Observer, fmt.Sprint("SELECT count(*) FROM information_schema.processlist WHERE info LIKE 'INSERT INTO fencepost_watermarks%' AND id = ", c.ID)) > 0
	})
	p.Want(p.Exec(p.Observer, fmt.Sprint("KILL QUERY ", c.ID)), "")
	p.Want(<-guarded, "interrupted")
	p.Want(administrator.Rollback(), "")

	if p.Exec(c, shop.AddToFirst) == nil {
		p.T.Error("the stale token could write")
	}
	p.Want(p.Exec(c, "COMMIT"), "")
	var timeout int
	p.Want(c.QueryRowContext(p.Ctx, "SELECT @@innodb_lock_wait_timeout").Scan(&timeout), "")
	if timeout != ownTimeout && p.Dialect == guard.MariaDB { // in MySQL, that is a known limit
		p.T.Errorf("the session's lock timeout is %d s, want %d s", timeout, ownTimeout)
	}
	p.Want(p.Do("@", 2, shop.AddToFirst), "")
	p.WantSum(1)
}
