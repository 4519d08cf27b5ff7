package fence

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdocs"
)

func TestSetUpWithAPublication(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		server := startHosted(t, bin, "--wal_level=logical", "--wal_retrieve_retry_interval=100ms")
		for name, check := range map[string]func(database){
			"the guides' steps":   stepsBeforeSetUp,
			"the warning's steps": stepsAfterSetUp,
			"other publications":  otherPublications,
		} {
			t.Run(name, func(t *testing.T) { check(server.create(t)) })
		}
	})
}

const (
	allSetUps    = "--protect-login jobs=@@ --protect orders --outbox"
	writeAll     = "fencepost lock @@ --fence-login --fence orders -- " + insert
	synchronized = "SELECT bool_and(srsubstate IN ('s', 'r')) FROM pg_subscription_rel"
)

// subscribe returns a new database, whose subscription shop gets all tables of d.
func (d database) subscribe() database {
	d.admin("CREATE PUBLICATION everything FOR ALL TABLES")
	subscriber := d.create(d.t).as("postgres")
	d.admin("SELECT pg_create_logical_replication_slot('@@', 'pgoutput')")
	subscriber.admin(fmt.Sprintf(`CREATE SUBSCRIPTION shop CONNECTION 'host=127.0.0.1 port=%d user=postgres dbname=%s'
		PUBLICATION everything WITH (create_slot = false, slot_name = %[2]s)`, d.server.Port, d.name))
	subscriber.await(synchronized)
	return subscriber
}

// wantReplication changes the tables of the job, both fences and the outbox, and waits for them at the subscriber.
func (d database) wantReplication(subscriber database) {
	subscriber.await(synchronized)
	d.run(writeAll)
	d.admin("INSERT INTO fencepost_outbox_resources VALUES ('orders', 1)")
	for _, table := range []string{"orders", "fencepost_login.tokens", "fencepost.watermarks", "fencepost.tables", "fencepost_outbox_resources"} {
		rows := "SELECT array_agg(t ORDER BY t)::text FROM " + table + " t"
		subscriber.await(fmt.Sprintf("SELECT (%s) = '%s'", rows, d.admin(rows)))
	}
}

func stepsBeforeSetUp(d database) {
	subscriber := d.subscribe()
	steps := testdocs.Blocks(d.t, loginGuide, "If you publish all tables", "sql")
	subscriber.admin(steps[0].Text)
	subscriber.run(setUp("--outbox"))
	d.asAdmin().run(setUp(allSetUps))
	subscriber.admin(steps[1].Text)
	d.wantReplication(subscriber)
}

func stepsAfterSetUp(d database) {
	subscriber := d.subscribe()
	warnings := d.asAdmin().run(setUp(allSetUps))
	d.contains(warnings, "fencepost_login.tokens", "fencepost.watermarks", "public.fencepost_outbox")
	d.run(writeAll)
	subscriber.await(`SELECT apply_error_count > 0 FROM pg_stat_subscription_stats JOIN pg_subscription s ON s.oid = subid WHERE subslotname = '` + d.name + "'")
	d.equal(subscriber.admin("SELECT count(*) FROM orders"), "0")

	steps := regexp.MustCompile(`(?m)^  .*`).FindAllString(warnings, -1)
	refresh := steps[len(steps)-1]
	for _, step := range slices.DeleteFunc(steps, func(step string) bool { return step == refresh }) {
		subscriber.run(step)
	}
	subscriber.run(strings.Replace(refresh, "name", "shop", 1))
	d.wantReplication(subscriber)
}

func otherPublications(d database) {
	admin := d.asAdmin()
	admin.run(setUp("--protect orders"))
	d.admin("CREATE PUBLICATION chosen FOR TABLE orders, fencepost.watermarks; CREATE PUBLICATION of_schema FOR TABLES IN SCHEMA public")
	d.equal(admin.run(setUp("--protect-login jobs=@@")), "")
	d.contains(admin.run(setUp("--plain --outbox")), "publication of_schema includes public.fencepost_outbox")
	d.admin("CREATE PUBLICATION everything FOR ALL TABLES")
	d.open("shop", "").do("BEGIN; LOCK orders") // the warning must not wait for it
	d.contains(admin.run(setUp("--protect-login jobs=@@")), "publication everything includes fencepost_login.tokens")
	d.equal(admin.run(setUp("--unprotect-login jobs")), "")
}
