package fence

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

func TestLoginFenceWithFaults(t *testing.T) {
	faults := must.Get(strconv.Atoi(cmp.Or(os.Getenv("FENCEPOST_TEST_FAULTS"), "0")))
	eachAdministrator(t, func(t *testing.T, server database) {
		for name, check := range map[string]func(database){
			"a late lock":                   lateLock,
			"a late eviction":               lateEviction,
			"lock's session is ended":       lockTriesAgain,
			"a session that is slow to end": slowToEnd,
			"a job in authentication":       jobInAuthentication,
			"a job in the login trigger":    jobInTrigger,
			"connecting writers":            func(d database) { d.equal(replaceWriters(d.protect(), "--fence-login", max(4, faults)), "0 late") },
			"control without the fence":     func(d database) { d.equal(replaceWriters(d, "", 2), "2 late") },
		} {
			t.Run(name, func(t *testing.T) { check(server.create(t)) })
		}
	})
}

// stepsOfLock are the messages that lock sends once it has the lease, each with the number of that occurrence.
var stepsOfLock = map[string]int64{"fencepost.lock=connecting": 2, "server_version_num": 2, "login.raise(": 1, "login.evict(": 1}

func lateLock(d database) {
	d.protect()
	for step, nth := range stepsOfLock {
		for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
			g := d.gateAt(step, nth)
			late := g.start("--fence-login", "echo started")
			g.awaitMessage()
			late.Signal(signal)
			d.await("SELECT count(*) = 0 FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE usename = 'jobs' AND datname = '@@' AND locktype <> 'advisory'")
			d.expire()
			newer := d.open("jobs", d.takeOver())

			g.open()
			if signal == syscall.SIGSTOP {
				late.Signal(syscall.SIGCONT)
				late.WantExit(cli.ExitNotAcquired)
			}

			d.equal(fmt.Sprint(late.Written()), "[]")
			newer.do("INSERT INTO orders VALUES (1)")
		}
	}
}

func lateEviction(d database) {
	d.protect().takeOver()
	former := d.admin("SELECT token FROM fencepost_login.tokens")
	newer := d.open("jobs", d.takeOver())
	d.open("jobs", asLock).fails("SELECT fencepost_login.evict("+former+", '1 min')", "stale_token")
	newer.do("INSERT INTO orders VALUES (1)")
}

func lockTriesAgain(d database) {
	d.protect()
	for _, step := range []string{"server_version_num", "login.raise(", "login.evict("} {
		former := d.open("jobs", d.takeOver())
		g := d.gateAt(step, 1)
		l := g.with("PGAPPNAME=ended").start("--fence-login", insert)
		g.awaitMessage()
		d.equal(d.admin("SELECT bool_or(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'ended'"), "t")
		l.WantExit(0)
		former.wantEnded()
	}
}

// lock waits for the sessions that it has listed, and ends no later ones.
func slowToEnd(d database) {
	former := d.open("jobs", d.protect().takeOver())
	resume := d.pause(int(former.PID()))
	d.open("jobs", asLock+" -c role=none").fails("SELECT fencepost_login.evict(token, '1 ms') FROM fencepost_login.tokens", "does not end")
	l := d.start("--fence-login", "echo started")
	d.await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = '@@'")
	const newest = 1 << 52 // above all tokens that the cluster has issued
	d.open("jobs", asLock).do(fmt.Sprintf("SELECT fencepost_login.raise(%d)", newest))
	newer := d.open("jobs", withToken(newest))
	d.equal(fmt.Sprint(l.Written()), "[]")

	resume(syscall.SIGCONT)

	l.WantExit(0)
	former.wantEnded()
	newer.do("INSERT INTO orders VALUES (1)")
}

// wantShutOut waits for a job that the database must refuse or end.
func (d database) wantShutOut(l *cli.Lock) {
	d.t.Helper()
	poll.Within(d.t, dbserver.Patience, "the former holder ends", func() bool { return !cli.Alive(l.Cmd.Process.Pid) })
	code := l.Exit()
	if out := fmt.Sprint(l.Written(), l.Stderr); code == 0 || !shutOut.MatchString(out) {
		d.t.Fatalf("the former holder exited with %d, and printed %s", code, out)
	}
}

func jobInAuthentication(d database) {
	d.asAdmin().run(setUp("--protect-login secret=@@"))
	d = d.as("secret").with("PGPASSWORD=hush")
	g := d.gateAt("SCRAM-SHA-256", 3) // lock connects twice
	former := g.start("--fence-login", "PGOPTIONS=\"$PGOPTIONS -c default_transaction_isolation=serializable\" "+insert)
	g.awaitMessage()
	d.expire()
	d.takeOver()
	g.open()
	d.wantShutOut(former)
}

const stallFunction = `CREATE FUNCTION stall() RETURNS event_trigger LANGUAGE plpgsql AS
	$$ BEGIN PERFORM pg_advisory_xact_lock(1) WHERE current_setting('application_name') = 'stalled'; END $$`

// Triggers fire in the order of their names. These two hold a session before and after its admission.
func jobInTrigger(d database) {
	admin := d.protect().open("postgres", "")
	admin.do(stallFunction)
	for _, name := range []string{"earlier", "later"} {
		admin.do("SELECT pg_advisory_lock(1); CREATE EVENT TRIGGER " + name + " ON login EXECUTE FUNCTION stall()")
		former := d.start("--fence-login", "PGAPPNAME=stalled "+insert)
		d.await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'advisory'")
		d.expire()
		d.takeOver()
		admin.do("SELECT pg_advisory_unlock(1); DROP EVENT TRIGGER " + name)
		d.wantShutOut(former)
	}
}

// connectingWriter opens a connection for each transaction. It outlives a kill -9 of lock.
const connectingWriter = `
	rows=$(psql -Atc "SELECT count(*) FROM orders")
	echo $$ $FENCEPOST_TOKEN $rows
	(printf '%s\n' 'BEGIN;' "INSERT INTO orders VALUES ($FENCEPOST_TOKEN);" '\sleep 10 ms' 'COMMIT;' |
		pgbench -n -C -c 2 -t 10000 -f - 2>&1 || true; echo @ended; exec sleep 600) & wait`

// replaceWriters pauses or kills holders, and says how many of them committed after their successor had started.
// In every other pair of rounds, the successor races with a lock that loses its lease at once.
func replaceWriters(d database, flags string, rounds int) string {
	observer := d.open("postgres", "")
	started := func(l *cli.Lock) *job {
		j := &job{Lock: l}
		must.Get(fmt.Sscan(j.Lines(1)[0], &j.group, &j.token, &j.rowsBefore))
		d.t.Cleanup(j.kill)
		return j
	}
	awaitRow := func(j *job) {
		count := fmt.Sprint("SELECT count(*) FROM orders WHERE n = ", j.token)
		before := observer.do(count)
		poll.Eventually(d.t, "the holder writes", func() bool { return observer.do(count) != before })
	}
	late := 0
	old := started(d.start(flags, connectingWriter))
	for round := range rounds {
		awaitRow(old)
		switch {
		case round%5 == 4:
			old.kill()
		case round%2 == 0:
			old.Signal(syscall.SIGSTOP)
			syscall.Kill(-old.group, syscall.SIGSTOP)
		default:
			old.KillWatcher()
			old.Signal(syscall.SIGKILL)
		}
		var next *cli.Lock
		if round%4 < 2 {
			d.expire()
			next = d.start(flags, connectingWriter)
		} else {
			next = race(d, flags)
		}
		successor := started(next)
		wroteLate := func() bool {
			return observer.do(fmt.Sprintf("SELECT count(*) > %d FROM orders WHERE n < %d", successor.rowsBefore, successor.token)) == "t"
		}
		if !old.killed {
			syscall.Kill(-old.group, syscall.SIGCONT)
			poll.Eventually(d.t, "the former holder fails or writes", func() bool { return strings.Contains(old.output(), "@ended") || wroteLate() })
		}
		awaitRow(successor)
		if wroteLate() {
			late++
		}
		old.kill()
		old = successor
	}
	return fmt.Sprint(late, " late")
}

// race gives two locks the lease in turn, and lets both go to the database at once. It returns the newer one.
func race(d database, flags string) *cli.Lock {
	hold := func(script string) (*gate, *cli.Lock) {
		d.expire()
		g := d.gateAt("login.raise(", 1)
		l := g.start(flags, script)
		g.awaitMessage()
		return g, l
	}
	olderGate, older := hold(insert)
	newerGate, newer := hold(connectingWriter)
	olderGate.open()
	newerGate.open()
	older.Exit()
	return newer
}
