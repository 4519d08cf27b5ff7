package compat

import (
	"fmt"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// While it holds one table, the set-up waits briefly for the next, unless that could deadlock a job.
func TestCompatSetUpOfBusyTables(t *testing.T) {
	t.Parallel()
	store := shop.NewStore(t, guard.Postgres)
	count := 0
	for name, test := range map[string]func(*shop.Shop){
		"unprotect two tables":        func(p *shop.Shop) { unprotectBesideReaders(p, []string{"a@", "b@"}, "a@", "b@") },
		"unprotect joined tables":     func(p *shop.Shop) { unprotectBesideReaders(p, []string{"a@", "b@"}, "a@", "b@, a@") },
		"unprotect partitions":        func(p *shop.Shop) { unprotectBesideReaders(p, []string{"by@"}, "by@", "first@", "second@") },
		"protect beside writers":      protectBesideWriters,
		"a job has queued":            besideQueuedJob,
		"a login looks early":         besideImpatientJob,
		"a login looks late":          besideLateCycleOfPatientJob,
		"a stranger looks early":      besideImpatientStranger,
		"only our logins count":       onlyOurLoginsCount,
		"the logins are hidden":       loginsAreHidden,
		"a cycle closes later":        besideLateCycle,
		"the waits share their limit": waitsShareTheirLimit,
		"a table was read earlier":    migrationHasReadTheTable,
		"an upgrade skips a table":    upgradeSkipsBusyTable,
		"another owner's table":       skipsAnotherOwnersTable,
	} {
		count++
		t.Run(name, func(t *testing.T) {
			p := store.EmptyDatabase(t, fmt.Sprint("busy", count))
			for _, table := range []string{"a@", "b@", "c@"} {
				p.Create(table, "(tenant int)")
			}
			p.Create("by@", "(tenant int) PARTITION BY LIST (tenant)")
			p.Create("first@", "PARTITION OF by@ FOR VALUES IN (1)")
			p.Create("second@", "PARTITION OF by@ FOR VALUES IN (2)")
			test(p)
		})
	}
}

// protectAndPlanRemoval protects the tables, and returns the set-up that unprotects them.
func protectAndPlanRemoval(p *shop.Shop, tables ...string) string {
	p.SetUp(setUpOf(p, tables...))
	var text string
	for _, table := range tables {
		text += must.Get(p.Dialect.Unprotect(p.SQL(table)))
	}
	return p.Dialect.Plain(text)
}

func wantProtected(p *shop.Shop, want int) {
	if got := p.Number(p.Observer, "SELECT count(*) FROM fencepost.status WHERE protection = 'on'"); got != want {
		p.T.Errorf("%d tables are protected, want %d", got, want)
	}
}

func inBackground(p *shop.Shop, session shop.Executor, statements string) <-chan error {
	done := make(chan error, 1)
	go func() { done <- p.Exec(session, statements) }()
	return done
}

// keepBusy repeats a statement in overlapping transactions of up to 0.1 seconds, so that its table is never free.
func keepBusy(p *shop.Shop, statement string) (stop func()) {
	const sessions = 3
	stopping := make(chan struct{}, 1)
	done := make(chan error)
	for range sessions {
		session := p.Begin(statement)
		go func() {
			var err error
			for err == nil && len(stopping) == 0 {
				err = p.Exec(session, "SELECT pg_sleep(0.1 - random() / 30); COMMIT AND CHAIN;"+statement)
			}
			done <- err
		}()
	}
	return func() {
		stopping <- struct{}{}
		for range sessions {
			p.Want(<-done, "")
		}
	}
}

func unprotectBesideReaders(p *shop.Shop, tables []string, reads ...string) {
	text := protectAndPlanRemoval(p, tables...)
	for _, from := range reads {
		defer keepBusy(p, "SELECT FROM "+from)()
	}
	p.SetUp(text)
	wantProtected(p, 0)
}

// The long writer of a table that needs no change is not in the way.
func protectBesideWriters(p *shop.Shop) {
	p.SetUp(setUpOf(p, "@", "by@"))
	p.Begin("LOCK @, by@ IN ROW EXCLUSIVE MODE")
	defer keepBusy(p, "DELETE FROM a@")()
	defer keepBusy(p, "DELETE FROM b@")()
	p.SetUp(setUpOf(p, "a@", "@", "by@", "b@"))
	wantProtected(p, 4)
}

// queueBehindSetUp has the job read table a, for which the set-up waits.
// It returns a statement with a %d, which sleeps until the job has waited that many milliseconds.
func queueBehindSetUp(p *shop.Shop, job shop.Executor) (sleep string, done <-chan error) {
	const queue = " FROM pg_locks WHERE relation = 'a@'::regclass AND waitstart IS NOT NULL"
	poll.Eventually(p.T, "the set-up queues", func() bool { return p.Number(p.Observer, "SELECT count(*)"+queue) == 1 })
	done = inBackground(p, job, "TABLE a@; COMMIT")
	poll.Eventually(p.T, "the job queues", func() bool { return p.Number(p.Observer, "SELECT count(*)"+queue) == 2 })
	return "SELECT pg_sleep_until(max(waitstart) + interval '%dms')" + queue + ";", done
}

// The job holds table b, and looks for a deadlock 0.1 seconds after the set-up gets table a.
func besideQueuedJob(p *shop.Shop) {
	text := protectAndPlanRemoval(p, "a@", "b@")
	reader := p.Begin("TABLE a@")
	job := p.Begin("TABLE b@")
	p.Client("ALTER DATABASE "+p.Database+" SET deadlock_timeout = '1h'", "") // the set-up can't tell when the job looks
	setUp := startSetUp(p, text)
	sleep, jobDone := queueBehindSetUp(p, job)

	p.Want(p.Exec(reader, fmt.Sprintf(sleep, 900)+"COMMIT"), "")

	p.Want(<-jobDone, "")
	p.Want(<-setUp, "")
}

// setDeadlockTimeout changes the jobs' login, and not the one of the set-up.
func setDeadlockTimeout(p *shop.Shop, value string) {
	p.Client("ALTER ROLE "+p.Level+" IN DATABASE "+p.Database+" SET deadlock_timeout = "+value, "")
}

// Another application's login would leave the set-up a millisecond for its waits.
func besideImpatientStranger(p *shop.Shop) {
	p.Client("CREATE ROLE stranger LOGIN; ALTER ROLE stranger SET deadlock_timeout = '5ms'", "")
	p.SetUp(setUpOf(p))
	for _, table := range []string{"a@", "b@", "c@"} {
		defer keepBusy(p, "DELETE FROM "+table)()
	}
	p.SetUp(setUpOf(p, "a@", "b@", "c@"))
	wantProtected(p, 3)
}

// The set-up's lock_timeout lets it give up soon. Its error names the login whose setting it has heeded.
func onlyOurLoginsCount(p *shop.Shop) {
	login, group := p.Database+"_login", p.Database+"_group"
	administer := func(statements string) { p.Client(`\connect `+p.Database+"\n"+p.SQL(statements), "") }
	p.SetUp(setUpOf(p))
	administer("CREATE ROLE " + group + "; CREATE ROLE " + login + " LOGIN NOINHERIT IN ROLE " + group)
	administer("ALTER ROLE " + login + " SET deadlock_timeout = 20; GRANT ALL ON c@ TO " + login)
	p.Begin("DELETE FROM a@")
	wantNamed := func(situation string, want bool) {
		err := <-startSetUp(p, "SET lock_timeout = 50;"+p.Dialect.Plain(setUpOf(p, "by@", "a@")))
		p.Want(err, "lock timeout")
		if got := strings.Contains(err.Error(), "deadlock_timeout = 20ms, which is set for login "+login); got != want {
			p.T.Errorf("%s: got %v, want the login named: %t", situation, err, want)
		}
	}

	wantNamed("a stranger", false)
	for _, change := range [][2]string{
		{"GRANT DELETE ON a@ TO " + login, "REVOKE ALL ON a@ FROM " + login},
		{"GRANT UPDATE (tenant) ON second@ TO " + login, "REVOKE ALL ON second@ FROM " + login},
		{"GRANT INSERT ON a@ TO " + group, "REVOKE ALL ON a@ FROM " + group},
		{"ALTER ROLE " + login + " IN DATABASE " + p.Database + " SET deadlock_timeout = 20", "ALTER ROLE " + login + " IN DATABASE " + p.Database + " RESET ALL"},
	} {
		administer(change[0])
		wantNamed(change[0], true)
		administer(change[1])
	}
	p.Want(p.Connect(login).PingContext(p.Ctx), "")
	wantNamed("connected", true)
}

// The server is this test's own, because the setting would reach other tests.
func TestCompatSetUpNamesTheShortestDeadlockTimeout(t *testing.T) {
	t.Parallel()
	p := shop.NewStore(t, guard.Postgres).EmptyDatabase(t, "shortest")
	p.Create("a@", "(tenant int)")
	p.SetUp(setUpOf(p))
	p.Begin("DELETE FROM a@")
	for _, tt := range []struct{ server, login, want string }{
		{"1ms", "DEFAULT", "1ms, which is set for the server"},
		{"1ms", "'900ms'", "1ms, which is set for the server"},
		{"1ms", "'20ms'", "1ms, which is set for the server"},
		{"30ms", "'20ms'", "20ms, which is set for login " + p.Level},
		{"1s", "DEFAULT", ""},
	} {
		p.Client("ALTER SYSTEM SET deadlock_timeout = '"+tt.server+"'", "")
		p.Client("SELECT pg_reload_conf()", "")
		poll.Eventually(t, "the server has reloaded", func() bool {
			return p.Number(p.Observer, "SELECT count(*) WHERE current_setting('deadlock_timeout') = '"+tt.server+"'") == 1
		})
		setDeadlockTimeout(p, tt.login)

		err := <-startSetUp(p, "SET lock_timeout = 200;"+p.Dialect.Plain(setUpOf(p, "a@")))

		p.Want(err, "lock timeout")
		_, named, _ := strings.Cut(err.Error(), "deadlock_timeout = ")
		if !strings.HasPrefix(named, tt.want) || tt.want == "" && named != "" {
			t.Errorf("server %s, login %s: got %v, want %q", tt.server, tt.login, err, tt.want)
		}
	}
}

func loginsAreHidden(p *shop.Shop) {
	p.Client(`\connect `+p.Database+"\nREVOKE SELECT ON pg_db_role_setting FROM PUBLIC", "")
	p.SetUp(setUpOf(p, "a@"))
	wantProtected(p, 1)
}

const writeAOnceBIsAwaited = `DO $$ BEGIN
	WHILE NOT EXISTS (SELECT FROM pg_locks WHERE relation = 'b@'::regclass AND waitstart < clock_timestamp() - interval '5ms') LOOP
		PERFORM pg_sleep(0.001);
	END LOOP; END $$; DELETE FROM a@; COMMIT`

// The set-up holds table a, and waits for the job's table b. The job then needs table a, and looks for a deadlock before 200 ms are over.
func besideImpatientJob(p *shop.Shop) {
	p.SetUp(setUpOf(p))
	setDeadlockTimeout(p, "150") // milliseconds, which as an interval would be seconds
	writer := p.Begin("DELETE FROM a@")
	job := p.Begin("DELETE FROM b@")
	setUp := startSetUp(p, p.Dialect.Plain(setUpOf(p, "a@", "b@")))
	poll.Eventually(p.T, "the set-up queues", func() bool {
		return p.Number(p.Observer, "SELECT count(*) FROM pg_locks WHERE relation = 'a@'::regclass AND NOT granted") == 1
	})
	jobDone := inBackground(p, job, writeAOnceBIsAwaited)

	p.Want(p.Exec(writer, "COMMIT"), "")

	p.Want(<-jobDone, "")
	p.Want(<-setUp, "")
	wantProtected(p, 2)
}

// The holder of table b begins to wait for the queued job only after the set-up has got table a.
func besideLateCycle(p *shop.Shop) { closeCycleBefore(p, 1000) }

func besideLateCycleOfPatientJob(p *shop.Shop) {
	setDeadlockTimeout(p, "'2s'")
	closeCycleBefore(p, 2000)
}

// closeCycleBefore takes the time after which the job looks for a deadlock.
func closeCycleBefore(p *shop.Shop, timeoutMS int) {
	text := protectAndPlanRemoval(p, "a@", "b@")
	reader := p.Begin("TABLE a@")
	holder := p.Begin("TABLE b@")
	job := p.Begin("LOCK c@")
	setUp := startSetUp(p, text)
	sleep, jobDone := queueBehindSetUp(p, job)

	holderDone := inBackground(p, holder, fmt.Sprintf(sleep, timeoutMS-30)+"LOCK c@; COMMIT")
	p.Want(p.Exec(reader, fmt.Sprintf(sleep, timeoutMS-150)+"COMMIT"), "")

	p.Want(<-jobDone, "")
	p.Want(<-holderDone, "")
	p.Want(<-setUp, "")
}

const (
	countDrops = `CREATE SEQUENCE drops; GRANT ALL ON drops TO PUBLIC;
CREATE FUNCTION count_drop() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.drops'); END $$;
CREATE EVENT TRIGGER count_drop ON sql_drop EXECUTE FUNCTION count_drop()`
	commitOnceAwaited = `DO $$ BEGIN
	WHILE NOT EXISTS (SELECT FROM pg_locks WHERE relation = '%s'::regclass AND waitstart < clock_timestamp() - interval '130ms') LOOP
		PERFORM pg_sleep(0.005);
	END LOOP; END $$; COMMIT`
)

// Each table takes a wait of 130 ms, so the set-up must undo its work on the first two, and begin again.
func waitsShareTheirLimit(p *shop.Shop) {
	tables := []string{"a@", "b@", "c@"}
	text := protectAndPlanRemoval(p, tables...)
	p.Client(`\connect `+p.Database+"\n"+countDrops, "")
	var readers []<-chan error
	for _, table := range tables {
		readers = append(readers, inBackground(p, p.Begin("TABLE "+table), fmt.Sprintf(commitOnceAwaited, table)))
	}

	p.SetUp(text)

	for _, done := range readers {
		p.Want(<-done, "")
	}
	const triggers = 9
	if got := p.Number(p.Observer, "SELECT last_value FROM drops"); got <= triggers {
		p.T.Errorf("%d triggers were dropped: the set-up kept its locks through all waits", got)
	}
}

// If the set-up waited for a table that its migration has read, the job's TRUNCATE would fail at once.
func migrationHasReadTheTable(p *shop.Shop) {
	p.SetUp(setUpOf(p, "a@"))
	p.Client(`\connect `+p.Database+"\n"+countAttempts, "")
	job := p.Begin("DELETE FROM b@")
	jobDone := inBackground(p, job, failIfAwaited)

	p.SetUp(p.SQL("LOCK a@; TABLE b@;") + p.Dialect.Plain(setUpOf(p, "c@", "b@")))

	p.Want(<-jobDone, "")
	wantProtected(p, 3)
}

const (
	// Each attempt that protects a table alters it once.
	countAttempts = `CREATE SEQUENCE attempts; GRANT ALL ON attempts TO PUBLIC;
CREATE FUNCTION count_attempt() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
	PERFORM nextval('public.attempts') WHERE current_setting('lock_timeout') = '1ms'; END $$;
CREATE EVENT TRIGGER count_attempt ON ddl_command_end WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION count_attempt()`
	// The first attempt's CREATE TRIGGER waits for a millisecond.
	failIfAwaited = `DO $$ DECLARE attempt int := 0; BEGIN
	WHILE attempt < 4 LOOP
		ASSERT attempt < 2 OR NOT EXISTS (SELECT FROM pg_locks WHERE relation = 'b@'::regclass AND NOT granted), 'the set-up waits';
		PERFORM pg_sleep(0.005);
		SELECT last_value INTO attempt FROM attempts;
	END LOOP; END $$; COMMIT`
)

// skipsBusyTable has table b force a second attempt, while table a stays busy.
func skipsBusyTable(p *shop.Shop, earlier string) {
	p.Begin("LOCK a@ IN ROW EXCLUSIVE MODE")
	writer := p.Begin("DELETE FROM b@")
	setUp := startSetUp(p, p.SQL("SET lock_timeout = '30s';"+earlier)+p.Dialect.Plain(setUpOf(p, "a@", "b@")))

	p.Want(p.Exec(writer, "COMMIT"), "")

	p.Want(<-setUp, "")
	wantProtected(p, 2)
}

// An upgrade from before 0.4.0 locks fencepost.sessions, and adds fencepost_fence only to free tables.
func upgradeSkipsBusyTable(p *shop.Shop) {
	p.SetUp(setUpOf(p, "a@") + p.SQL("DROP TRIGGER fencepost_fence ON a@;"))
	skipsBusyTable(p, "LOCK fencepost.sessions;")
}

// Only its owner can change how a table's trigger is enabled.
func skipsAnotherOwnersTable(p *shop.Shop) {
	p.Client(`\connect `+p.Database+p.SQL("\nALTER TABLE a@ OWNER TO CURRENT_USER; GRANT ALL ON a@ TO PUBLIC"), "")
	p.SetUp(setUpOf(p, "a@"))
	skipsBusyTable(p, "")
}
