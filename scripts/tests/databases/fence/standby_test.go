package fence

import (
	"fmt"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/must"
)

func (d database) catchUp(primary database) {
	d.await("SELECT pg_last_wal_replay_lsn() >= '" + primary.admin("SELECT pg_current_wal_flush_lsn()") + "'")
}

func TestLoginFenceWithAStandby(t *testing.T) {
	eachAdministrator(t, func(t *testing.T, server database) {
		d := server.create(t)
		standby := d.on(d.server.StartStandby())
		const serializable = "-c default_transaction_isolation=serializable"
		standby.open("web", serializable).do("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE orders; COMMIT")
		former := d.protect().takeOver()
		current := d.takeOver()
		standby.catchUp(d)

		standby.open("web", "")
		standby.refuses("web", serializable, "cannot use serializable mode in a hot standby")
		standby.refuses("jobs", "", "token_required")
		standby.refuses("jobs", former, "stale_token")
		standby.wantNoStart("is a standby")
		survivors := map[string]session{}
		for _, statement := range []string{"BEGIN READ WRITE", "RESET ALL", "DISCARD ALL"} {
			survivors[statement] = standby.open("jobs", current)
		}
		web := standby.open("web", "")

		d.exemptWeb()
		standby.catchUp(d)
		d.equal(standby.open("web", serializable).do("SHOW default_transaction_isolation"), "serializable")
		d.admin("ALTER ROLE web IN DATABASE @@ RESET ALL")

		// The job passes a dead host, and a standby that does not know its token yet.
		standby.admin("SELECT pg_wal_replay_pause()")
		standby.await("SELECT pg_get_wal_replay_pause_state() = 'paused'")
		url := fmt.Sprintf("postgresql://127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d/%s", testtools.Ports(t, 1)[0], standby.server.Port, d.server.Port, d.name)
		for _, query := range []string{"", "?target_session_attrs=read-write", "?target_session_attrs=prefer-standby"} {
			d.with("FENCEPOST_FENCE_URL=" + url + query).run(fenced + insert + " '" + url + "?target_session_attrs=read-write'")
		}
		standby.admin("SELECT pg_wal_replay_resume()")

		d.asAdmin().run(setUp("--unprotect-login jobs"))
		standby.catchUp(d)
		standby.open("jobs", "")
		d.runGuide("Remove the trigger")
		standby.with("PGOPTIONS=-c event_triggers=off").as("postgres").run("psql -c 'SELECT 1'")
		poll.Succeeds(t, func() error {
			_, err := standby.as("web").shell(`test f = "$(psql -Atc "SELECT dathasloginevt FROM pg_database WHERE datname = '@@'")"`)
			return err
		})
		standby.catchUp(d.protect())

		// The guide states this limit: only the next lock ends a session that has survived a promotion.
		standby.admin("SELECT pg_promote()")
		web.do("INSERT INTO orders VALUES (1)")
		for statement, survivor := range survivors {
			survivor.fails("INSERT INTO orders VALUES (1)", "read-only")
			survivor.do(statement)
			survivor.do("INSERT INTO orders VALUES (1)")
		}
		standby.takeOver()
		for _, survivor := range survivors {
			survivor.wantEnded()
		}
	})
}

func TestLoginTokenWaitsForASynchronousStandby(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := startWithRoles(t, bin, "--synchronous_commit=local", "--synchronous_standby_names=*").create(t).protect()
		l := d.start("--fence-login", "echo started")
		d.await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
		d.equal(fmt.Sprint(l.Written()), "[]")
		d.server.StartStandby()
		l.WantExit(0)
	})
}

func TestTokenSurvivesACrash(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		server := startWithRoles(t, bin, "--autovacuum=off", "--bgwriter_lru_maxpages=0")
		server.admin("ALTER ROLE jobs SET synchronous_commit = off")
		tables := server.create(t)
		release := must.Get(exec.Command("git", "show", "a55bfa31:guard/schema/postgres.sql", "a55bfa31:guard/schema/postgres-protect.sql", "a55bfa31:guard/schema/postgres-fence.sql").Output())
		tables.admin(string(release) + "SELECT fencepost.protect('orders')") // 0.4.0's SQL leaves durability to lock
		for flags, d := range map[string]database{"--fence-login": server.create(t).protect(), "--fence orders": tables} {
			lock := "fencepost lock @@ --quiet " + flags + " -- "
			former := d.run(lock + "printenv PGOPTIONS")
			d.admin("CHECKPOINT")
			d.await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'WalWriterMain'")
			walWriter := must.Get(strconv.Atoi(d.admin("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'")))
			resume := d.pause(walWriter)
			d.run(lock + insert)

			d.server.Kill()
			resume(syscall.SIGKILL)
			d.server.Run()

			d.equal(d.admin("SELECT count(*) FROM orders"), "0") // the crash has lost what was not durable
			d.with("PGOPTIONS="+former).fails(insert, "stale_token")
		}
	})
}

// pause stops a process of the server. resume sends it another signal, at most once.
func (d database) pause(pid int) (resume func(syscall.Signal)) {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		d.t.Fatal(err)
	}
	var once sync.Once
	resume = func(s syscall.Signal) { once.Do(func() { syscall.Kill(pid, s) }) }
	d.t.Cleanup(func() { resume(syscall.SIGCONT) })
	return resume
}
