package rules

import (
	"errors"
	"fmt"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/shop"
)

// Cases of TestLife in which a PostgreSQL successor does not get to finish its call.

// The token 999 was a mistake. It never reaches the watermark, so the holder goes on.
func cancelledSuccessor(p *shop.Shop) {
	p.Want(p.Do("@", 1), "")
	p.DB.Concurrent = true
	for _, end := range []string{"pg_cancel_backend", "pg_terminate_backend"} {
		holder, successor := p.Begin(p.Call("@", 1), shop.AddToFirst), p.Begin()
		guarded := p.Waiting(successor, p.Call("@", 999))
		poll.Eventually(p.T, "the holder's new transactions are refused", func() bool { return errors.Is(p.Do("@", 1), guard.ErrStale) })
		p.Want(p.Exec(p.DB.SQL, fmt.Sprintf("SELECT %s(%d)", end, successor.ID)), "")
		if <-guarded == nil {
			p.T.Fatal("the successor was not interrupted")
		}
		poll.Succeeds(p.T, func() error { return p.Do("@", 1, shop.AddToSecond) })
		p.Want(p.Exec(holder, "COMMIT"), "")
	}
	p.WantSum(4)
}

// The successor's client gives up before the takeover timeout, every time.
func alwaysCancelled(p *shop.Shop) {
	p.Want(p.Do("@", 1), "")
	former := p.Begin(p.Call("@", 1), shop.AddToFirst)
	// The guard does not see this timeout: the server reads it before the statement resets it.
	successor := p.Begin("COMMIT")
	poll.Succeeds(p.T, func() error {
		p.Exec(successor, "SET statement_timeout = '400ms'") // if even this times out, the setting is there already
		return p.Exec(successor, "DO $$ BEGIN SET LOCAL statement_timeout = 0; PERFORM fencepost_guard('@', 'payroll', 2); END $$")
	})
	wantEnded(p, former)
}

// The takeover timeout is an hour.
func shortTimeouts(p *shop.Shop) {
	settings := []string{"statement_timeout = '2s'", "statement_timeout = '100ms'"}
	if p.Number(p.DB.SQL, "SHOW server_version_num") >= 170000 {
		settings = append(settings, "transaction_timeout = '1s'")
	}
	for i, setting := range settings {
		token := uint64(2*i + 1)
		p.Want(p.Do("@", token), "")
		former := p.Begin(p.Call("@", token), shop.AddToFirst)
		poll.Succeeds(p.T, func() error {
			return p.Exec(p.DB.SQL, "SET LOCAL "+setting+";"+p.Call("@", token+1))
		})
		wantEnded(p, former)
	}
	p.WantSum(0)
}

// The rollback gives up the guard's locks, so the successor neither waits nor ends the session.
func guardRolledBack(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 1), "")
	for i, concurrent := range []bool{false, true} {
		p.DB.Concurrent = concurrent
		token := uint64(i + 1)
		former := p.Begin("SAVEPOINT s", p.Call("@", token), shop.AddToFirst, "ROLLBACK TO SAVEPOINT s")
		p.Want(p.Do("@", token+1, shop.AddToFirst), "")
		p.Want(p.Exec(former, shop.AddToSecond), "token_required")
		p.Want(p.Exec(former, "ROLLBACK"), "")
	}
}
