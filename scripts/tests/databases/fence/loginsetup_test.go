package fence

import (
	"fmt"
	"strings"
	"testing"
)

func repeatBlocksNobody(d database) {
	former := d.open("jobs", d.protect().takeOver())
	migration := d.open(d.administrator, "")
	migration.do("BEGIN;" + d.plainSetUp("--protect-login jobs=@@ --protect-login secret=other"))
	d.open("web", "")
	d.equal(d.run(fenced+insert), "")
	former.wantEnded()
	migration.do("COMMIT")
}

// The second set-up has a snapshot from before the first one's commit.
func setUpsTakeTurns(d database) {
	first := d.open(d.administrator, "")
	second := d.open(d.administrator, "")
	first.do(d.plainSetUp("--protect-login secret=other"))
	first.do("BEGIN;" + d.plainSetUp("--protect-login jobs=@@"))
	script := "BEGIN ISOLATION LEVEL REPEATABLE READ;" + d.plainSetUp("--protect-login web=third") + "COMMIT"
	outcome := inBackground(func() error {
		_, err := second.try(script)
		return err
	})
	d.await("SELECT count(*) > 0 FROM pg_locks WHERE NOT granted")
	first.do("COMMIT")
	d.equal(fmt.Sprint(<-outcome), "<nil>")
	d.refuses("jobs", "", "token_required")
	d.refuses("web", "", "token_required")
}

func renamedAndDropped(d database) {
	d.admin("CREATE ROLE nightly LOGIN")
	d.asAdmin().run(setUp("--protect-login nightly=@@"))
	d.admin("ALTER ROLE nightly RENAME TO renamed; CREATE ROLE nightly LOGIN")
	for range 2 {
		d.refuses("renamed", "", "token_required")
		d.open("nightly", "")
		d.asAdmin().run(setUp("--protect-login web=other"))
	}
	d.awaitNoSession("renamed")
	d.admin("DROP ROLE renamed")
	d.equal(d.admin("SELECT array_agg(login) FROM fencepost_login.logins()"), "{web}")
	d.protect().run(fenced + insert)
}

func damagedFence(d database) {
	d.refuses(d.administrator, d.protect().takeOver(), "must log in as jobs")
	for _, part := range []string{"TABLE fencepost_login.tokens", "FUNCTION fencepost_login.logins"} {
		d.admin("DROP " + part)
		d.open("web", "")
		d.refuses("jobs", "", "FATAL")
		d.asAdmin().run(setUp("--unprotect-login jobs"))
		d.run(insert)
		d.protect().takeOver()
	}
}

func ownerLoadsPlainDump(d database) {
	d.protect().as("shop").run("pg_dump --schema-only --no-owner -f @@.sql")
	loaded := d.create(d.t)
	d.contains(loaded.as("shop").run("psql -qf "+d.name+".sql"), "permission denied to create event trigger")
	loaded.wantNoStart("is not protected")
	loaded.asAdmin().fails(setUp("--protect-login jobs=@@"), "If it has only loaded a dump")
	loaded.as("shop").run("psql -c 'DROP SCHEMA fencepost_login CASCADE'")
	loaded.protect().run(fenced + insert)
}

func serializableLogins(d database) {
	warnings := func() string { return d.asAdmin().run(setUp("--protect-login jobs=@@")) }
	d.admin(`ALTER ROLE web IN DATABASE @@ SET default_transaction_isolation = 'SERIALIZABLE';
		ALTER ROLE web IN DATABASE @@ SET default_transaction_read_only = on;
		ALTER ROLE web IN DATABASE @@ SET default_transaction_deferrable = on;
		ALTER ROLE shop IN DATABASE template1 SET default_transaction_isolation = serializable`)
	d.contains(warnings(), "unfenced logins default to SERIALIZABLE: web\n", "event_triggers = off")

	writer := d.open("shop", "")
	writer.do("BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO orders VALUES (1)")
	outcome := inBackground(func() error {
		_, err := d.dial("web", "")
		return err
	})
	d.await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SafeSnapshot'")
	d.exemptWeb()
	d.open("web", withToken(1)) // it waits no more, and is not refused
	writer.do("COMMIT")
	d.equal(fmt.Sprint(<-outcome), "<nil>")
	d.equal(warnings(), "")

	d.admin("ALTER DATABASE @@ SET default_transaction_isolation = serializable")
	d.admin("ALTER ROLE shop IN DATABASE @@ SET default_transaction_isolation = 'read committed'")
	others, ofJobs, _ := strings.Cut(warnings(), "these fenced logins")
	d.contains(others, "secret")
	d.contains(ofJobs, "SERIALIZABLE: jobs\n")
	if strings.Contains(others, ", shop") || strings.Contains(others, "jobs") || strings.Contains(ofJobs, "event_triggers") {
		d.t.Fatalf("wrong advice: %s\n%s", others, ofJobs)
	}
}

func TestLoginSetUpOnASerializableServer(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := startWithRoles(t, bin).create(t).asAdmin()
		d.admin("ALTER SYSTEM SET default_transaction_isolation = serializable")
		d.admin("SELECT pg_reload_conf()")
		d.await("SELECT current_setting('default_transaction_isolation') = 'serializable'")
		d.contains(d.run(setUp("--protect-login jobs=@@")), "SERIALIZABLE: postgres, secret, shop, web\n")
		d.admin("ALTER ROLE postgres SET default_transaction_isolation = 'read committed'")
		d.contains(d.run(setUp("--protect-login jobs=@@")), "SERIALIZABLE: secret, shop, web\n")
	})
}
