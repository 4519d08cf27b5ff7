package compat

import (
	"fmt"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

const (
	addToFirstPart  = "INSERT INTO first@ VALUES (1)"
	addToSecondPart = "INSERT INTO second@ VALUES (2)"
)

// setUpOf protects the named tables of "@" and "by@".
func setUpOf(p *shop.Shop, tables ...string) string {
	text := must.Get(p.Dialect.Schema())
	for _, table := range tables {
		if table == "@" {
			text += must.Get(p.Dialect.Protect(p.Table))
		} else {
			text += must.Get(p.Dialect.ProtectBy(p.SQL(table), "tenant"))
		}
	}
	return text
}

// startSetUp returns once the set-up has ended, or has met a busy table.
func startSetUp(p *shop.Shop, text string) <-chan error {
	keeper := p.Connect("keeper")
	done := make(chan error, 1)
	go func() {
		_, err := keeper.ExecContext(p.Ctx, text)
		done <- err
	}()
	poll.Eventually(p.T, "the set-up waits", func() bool {
		return len(done) > 0 || p.Number(keeper, `SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
			WHERE waitstart < clock_timestamp() - interval '100ms' OR wait_event = 'PgSleep'`) > 0
	})
	return done
}

// A job has written one table when the set-up begins, and then writes the others.
func besideAJob(p *shop.Shop, text, firstWrite string) error {
	job := p.Begin(p.Call("@", 2), p.Call("by@/1", 2), p.Call("by@/2", 2), firstWrite)
	done := startSetUp(p, text)
	p.Want(p.Exec(job, shop.AddToFirst, addToFirstPart, addToSecondPart, "COMMIT"), "")
	return <-done
}

// The set-up has to lock each table that 0.4.0 has protected.
func TestCompatSetUpBesideAJob(t *testing.T) {
	t.Parallel()
	released := buildSetUp(t, releases[firstWithFence])
	store := shop.NewStore(t, guard.Postgres)
	count := 0
	run := func(name string, test func(*shop.Shop)) {
		count++
		t.Run(name, func(t *testing.T) {
			p := store.EmptyDatabase(t, fmt.Sprint("beside", count))
			p.Create("by@", "(tenant int) PARTITION BY LIST (tenant)")
			p.Create("first@", "PARTITION OF by@ FOR VALUES IN (1)")
			p.Create("second@", "PARTITION OF by@ FOR VALUES IN (2)")
			text, _ := released(p)
			p.SetUp(text)
			test(p)
		})
	}
	const repaired = "SELECT count(*) FROM pg_trigger WHERE tgname = 'fencepost_fence' AND tgenabled = 'A'"
	run("both are named", func(p *shop.Shop) {
		p.Want(besideAJob(p, p.Dialect.Script(setUpOf(p, "@", "by@")), addToSecondPart), "")
		if got := p.Number(p.Observer, repaired); got != 4 {
			p.T.Errorf("%d tables are repaired, want 4", got)
		}
	})
	run("only the busy one is named", func(p *shop.Shop) {
		p.Want(besideAJob(p, p.Dialect.Plain(setUpOf(p, "@")), shop.AddToFirst), "")
		if got := p.Number(p.Observer, repaired+" AND tgrelid = '@'::regclass"); got != 1 {
			p.T.Error("the named table was skipped")
		}
	})
	run("one is unprotected", func(p *shop.Shop) {
		text := p.Dialect.Script(setUpOf(p, "by@"), must.Get(p.Dialect.Unprotect(p.Table)))
		p.Want(besideAJob(p, text, shop.AddToFirst), "")
		p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "")
	})
	run("parts that are not joined give way", func(p *shop.Shop) {
		p.Client("ALTER DATABASE "+p.Database+" SET deadlock_timeout = '1h'", "")
		p.Want(besideAJob(p, setUpOf(p, "@", "by@"), addToSecondPart), "took earlier")
	})
	run("a lock_timeout applies, and stays", func(p *shop.Shop) {
		job := p.Begin(p.Call("@", 2), shop.AddToFirst)
		p.WantFailure("SET lock_timeout = 50;"+setUpOf(p, "by@", "@"), "lock timeout")
		p.Want(p.Exec(job, "COMMIT"), "")
		p.SetUp("SET lock_timeout = '1h';" + setUpOf(p, "@") + "DO $$ BEGIN ASSERT current_setting('lock_timeout') = '1h'; END $$;")
	})
	run("tables that are never free at once", func(p *shop.Shop) {
		p.Client(`\connect `+p.Database+"\n"+forbidWaitingDDL, "")
		p.Client("ALTER DATABASE "+p.Database+" SET deadlock_timeout = '50ms'", "") // shortens each attempt
		err := besideAlternatingJobs(p, p.Dialect.Plain(setUpOf(p, "@", "by@")))
		p.Want(err, "free at once")
		p.Want(err, "deadlock_timeout = 50ms, which is set for all logins")

		defer keepWriting(p, "@", shop.AddToFirst)()
		defer keepWriting(p, "by@/1", "INSERT INTO by@ VALUES (1)")()
		defer keepWriting(p, "by@/2", "INSERT INTO by@ VALUES (2)")()
		p.SetUp(setUpOf(p, "@"))
		p.SetUp(setUpOf(p, "by@"))
		if got := p.Number(p.Observer, repaired); got != 4 {
			p.T.Errorf("%d tables are repaired, want 4", got)
		}
	})
	run("a repeated set-up waits for no writer", func(p *shop.Shop) {
		p.SetUp(setUpOf(p, "@", "by@"))
		job := p.Begin(p.Call("@", 2), p.Call("by@/1", 2), shop.AddToFirst, addToFirstPart)
		p.SetUp(setUpOf(p, "@", "by@"))
		p.Want(p.Exec(job, "COMMIT"), "")
	})
}

const forbidWaitingDDL = `CREATE FUNCTION forbid_waiting() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN ASSERT current_setting('lock_timeout') = '1ms', 'a change of a table may wait'; END $$;
CREATE EVENT TRIGGER forbid_waiting ON ddl_command_start WHEN TAG IN ('ALTER TABLE', 'CREATE TRIGGER') EXECUTE FUNCTION forbid_waiting()`

// besideAlternatingJobs frees the table that the set-up waits for, but only once the other one is busy.
func besideAlternatingJobs(p *shop.Shop, text string) error {
	tables := []string{"first@", "@"}
	lock := func(i int) string { return "LOCK " + tables[i] + " IN ROW EXCLUSIVE MODE" }
	jobs := []shop.Executor{p.Begin(lock(0)), p.Begin()}
	done := startSetUp(p, text)
	for busy := 0; len(done) == 0; busy = 1 - busy {
		poll.Eventually(p.T, "the set-up waits, and has locked no table", func() bool {
			return len(done) > 0 || p.Number(p.Observer, `SELECT count(*) FROM (SELECT FROM pg_locks
				WHERE mode = 'ShareRowExclusiveLock' HAVING bool_and(NOT granted)) waiting`) > 0
		})
		p.Want(p.Exec(jobs[1-busy], lock(1-busy)), "")
		p.Want(p.Exec(jobs[busy], "COMMIT AND CHAIN"), "")
	}
	for _, job := range jobs {
		p.Want(p.Exec(job, "COMMIT"), "")
	}
	return <-done
}

// keepWriting runs one short transaction after another.
func keepWriting(p *shop.Shop, resource, write string) (stop func()) {
	job := p.Begin(p.Call(resource, 2), write)
	stopping := make(chan struct{}, 1)
	done := make(chan error)
	go func() {
		var err error
		for err == nil && len(stopping) == 0 {
			err = p.Exec(job, "SELECT pg_sleep(0.1); COMMIT AND CHAIN;"+p.Call(resource, 2)+";"+write)
		}
		done <- err
	}()
	return func() {
		stopping <- struct{}{}
		p.Want(<-done, "")
	}
}
