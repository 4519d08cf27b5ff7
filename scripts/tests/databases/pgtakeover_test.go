//go:build !only

package databases

import (
	"errors"
	"fmt"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
)

// Cases of TestLife in which a PostgreSQL successor does not get to finish its call.

// The token 999 was a mistake. It never reaches the watermark, so the holder goes on.
func cancelledSuccessor(p *shop) {
	p.want(p.do("@", 1), "")
	p.db.Concurrent = true
	for _, end := range []string{"pg_cancel_backend", "pg_terminate_backend"} {
		holder, successor := p.begin(p.call("@", 1), addToFirst), p.begin()
		guarded := p.waiting(successor, p.call("@", 999))
		poll.Eventually(p.t, "the holder's new transactions are refused", func() bool { return errors.Is(p.do("@", 1), guard.ErrStale) })
		p.want(p.exec(p.db.SQL, fmt.Sprintf("SELECT %s(%d)", end, successor.id)), "")
		if <-guarded == nil {
			p.t.Fatal("the successor was not interrupted")
		}
		poll.Succeeds(p.t, func() error { return p.do("@", 1, addToSecond) })
		p.want(p.exec(holder, "COMMIT"), "")
	}
	p.wantSum(4)
}

// The successor's client gives up before the takeover timeout, every time.
func alwaysCancelled(p *shop) {
	p.want(p.do("@", 1), "")
	former := p.begin(p.call("@", 1), addToFirst)
	// The guard does not see this timeout: the server reads it before the statement resets it.
	successor := p.begin("COMMIT")
	poll.Succeeds(p.t, func() error {
		p.exec(successor, "SET statement_timeout = '400ms'") // if even this times out, the setting is there already
		return p.exec(successor, "DO $$ BEGIN SET LOCAL statement_timeout = 0; PERFORM fencepost_guard('@', 'payroll', 2); END $$")
	})
	p.wantEnded(former)
}

// The takeover timeout is an hour.
func shortTimeouts(p *shop) {
	settings := []string{"statement_timeout = '2s'", "statement_timeout = '100ms'"}
	if p.number(p.db.SQL, "SHOW server_version_num") >= 170000 {
		settings = append(settings, "transaction_timeout = '1s'")
	}
	for i, setting := range settings {
		token := uint64(2*i + 1)
		p.want(p.do("@", token), "")
		former := p.begin(p.call("@", token), addToFirst)
		poll.Succeeds(p.t, func() error {
			return p.exec(p.db.SQL, "SET LOCAL "+setting+";"+p.call("@", token+1))
		})
		p.wantEnded(former)
	}
	p.wantSum(0)
}

// The rollback gives up the guard's locks, so the successor neither waits nor ends the session.
func guardRolledBack(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 1), "")
	for i, concurrent := range []bool{false, true} {
		p.db.Concurrent = concurrent
		token := uint64(i + 1)
		former := p.begin("SAVEPOINT s", p.call("@", token), addToFirst, "ROLLBACK TO SAVEPOINT s")
		p.want(p.do("@", token+1, addToFirst), "")
		p.want(p.exec(former, addToSecond), "token_required")
		p.want(p.exec(former, "ROLLBACK"), "")
	}
}
