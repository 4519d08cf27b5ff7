package fence

import (
	"os/exec"
	"strings"
	"testing"

	"fencepost/scripts/tests/databases/internal/must"
)

// releasedLoginSQL returns a file of 0.5.0. The suite compat runs that release's program.
func releasedLoginSQL(name string) string {
	return string(must.Get(exec.Command("git", "show", "5f0cd7b2:cmd/fencepost/internal/pgfence/"+name).Output()))
}

func releasedProtect(login, lease string) string {
	return strings.Replace(releasedLoginSQL("login-protect.sql"), "{logins}", "('"+login+"', '"+lease+"')", 1)
}

func releasedUnprotect(login string) string {
	return strings.Replace(releasedLoginSQL("login-unprotect.sql"), "{login}", "'"+login+"'", 1)
}

func TestLoginFenceOfTheReleasedSetUp(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		server := startWithRoles(t, bin)
		for name, check := range map[string]func(database){
			"an upgrade under a job":   upgradeUnderJob,
			"a move":                   moveInOneCommand,
			"a move after freeing":     moveAfterFreeing,
			"connecting during a move": connectDuringUpgradingMove,
			"freed by the release":     freedByRelease,
			"a dump from before":       restoreOverUpgrade,
		} {
			t.Run(name, func(t *testing.T) {
				d := server.create(t)
				d.admin(releasedProtect("jobs", "@@"))
				check(d)
			})
		}
	})
}

func upgradeUnderJob(d database) {
	former := d.takeOver()
	current := d.takeOver()
	job := d.open("jobs", current)
	admin := d.open("postgres", "")
	for _, step := range []string{"BEGIN;" + d.plainSetUp("--protect-login web=other"), "COMMIT", releasedProtect("secret", "third")} {
		admin.do(step)
		d.refuses("jobs", "", "token_required")
		d.refuses("jobs", former, "stale_token")
		d.open("jobs", current)
		job.do("INSERT INTO orders VALUES (1)")
	}
	d.refuses("web", "", "token_required")
}

func connectDuringUpgradingMove(d database) {
	options := d.takeOver()
	d.awaitNoSession("jobs")
	admin := d.open("postgres", "")
	admin.do("BEGIN;" + d.plainSetUp(move))
	outcome := inBackground(func() error {
		_, err := d.dial("jobs", options)
		return err
	})
	admin.await("SELECT count(*) > 0 FROM pg_locks WHERE NOT granted")
	admin.do("COMMIT")
	if err := <-outcome; err == nil || !strings.Contains(err.Error(), "must log in as web") {
		d.t.Fatalf("the former holder got %v, want a refusal", err)
	}
}

func freedByRelease(d database) {
	d.takeOver()
	d.admin(releasedUnprotect("jobs"))
	d.awaitNoSession("jobs")
	d.contains(d.asAdmin().run(setUp("--protect-login jobs=@@")), "former login is unknown")

	d.open("jobs", d.takeOver()).do("DISCARD ALL")
	d.admin(releasedUnprotect("jobs"))
	d.run(insert)
	d.asAdmin().fails(setUp("--protect-login web=@@"), moveRefused)
}

func restoreOverUpgrade(d database) {
	const restore = "pg_restore --clean -d @@ "
	former := d.takeOver()
	d.takeOver()
	d.asAdmin().run("pg_dump -Fc -f @@.old")
	d.protect().asAdmin().run("pg_dump -Fc -f @@.new")
	for _, dump := range []string{"@@.old", "@@.new", "@@.old"} {
		d.asAdmin().run(restore + dump)
		d.refuses("jobs", "", "token_required")
		d.refuses("jobs", former, "stale_token")
		d.run(fenced + insert)
	}
	d.protect().run(fenced + insert)
}
