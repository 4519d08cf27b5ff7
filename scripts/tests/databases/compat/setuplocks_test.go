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

// startSetUp returns once the set-up has ended, or waits for a lock.
func startSetUp(p *shop.Shop, text string) <-chan error {
	keeper := p.Connect("keeper")
	done := make(chan error, 1)
	go func() {
		_, err := keeper.ExecContext(p.Ctx, text)
		done <- err
	}()
	poll.Eventually(p.T, "the set-up waits", func() bool {
		return len(done) > 0 || p.Number(p.Observer, "SELECT count(*) FROM pg_locks WHERE waitstart < clock_timestamp() - interval '100ms'") > 0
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
	run("tables that are never free", func(p *shop.Shop) {
		for resource, write := range map[string]string{"@": shop.AddToFirst, "by@/1": addToFirstPart, "by@/2": addToSecondPart} {
			defer keepWriting(p, resource, write)()
		}
		p.SetUp(setUpOf(p, "@", "by@"))
	})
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
