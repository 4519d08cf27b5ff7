package fence

import (
	"fmt"
	"slices"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// hosted is an administrator who may create event triggers, but is no superuser.
// It can't store custom settings, set event_triggers, or see when the sessions of jobs began.
const hosted = "hosted"

// hostedFlag returns the server's flag that gives it that right.
func hostedFlag(t testing.TB, bin string) string {
	testtools.Need(t, "cc")
	const source = "scripts/tests/databases/fence/testdata/hosted.c"
	// The headers may come from a system that had xlocale.h, which is now a part of locale.h.
	const build = `touch xlocale.h; cc -shared -fPIC -I . -I "$(%[1]s/pg_config --includedir-server)" -I "$(%[1]s/pg_config --includedir)" -o hosted.so "$ROOT/%s"`
	return "--shared_preload_libraries=" + tools.Install(t, fmt.Sprintf(build, bin, source), source) + "/hosted.so"
}

// startHosted is startWithRoles with that administrator.
func startHosted(t testing.TB, bin string, flags ...string) database {
	d := startWithRoles(t, bin, append(flags, hostedFlag(t, bin))...)
	d.admin("CREATE ROLE hosted LOGIN CREATEROLE CREATEDB IN ROLE shop; GRANT jobs, web TO hosted WITH ADMIN TRUE, INHERIT FALSE, SET FALSE")
	d.administrator = hosted
	return d
}

// eachAdministrator runs a test with each version, on a server for each kind of administrator.
func eachAdministrator(t *testing.T, test func(t *testing.T, server database)) {
	// The same seed chooses one of two versions. Each kind is here twice, so that it meets both.
	kinds := slices.Compact(testtools.Sample([]string{"superuser", "superuser", hosted, hosted}))
	eachVersion(t, func(t *testing.T, bin string) {
		for _, kind := range kinds {
			start := startWithRoles
			if kind == hosted {
				start = startHosted
			}
			t.Run(kind, func(t *testing.T) { test(t, start(t, bin)) })
		}
	})
}

func TestLoginFenceWithoutASuperuser(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		server := startHosted(t, bin)
		for name, check := range map[string]func(database){
			"a member of the administrator":   memberOfAdministrator,
			"who may free a login":            whoMayFree,
			"the scripts of 0.5.0":            releasedScriptsFailLoudly,
			"a dump of 0.5.0":                 restoreOverListedLogin,
			"the same OIDs on another server": func(d database) { sameOIDsElsewhere(d, bin) },
		} {
			t.Run(name, func(t *testing.T) { check(server.create(t)) })
		}
	})
}

func memberOfAdministrator(d database) {
	d.refuses(hosted, "-c event_triggers=off", "permission denied")
	d.admin("CREATE ROLE member LOGIN IN ROLE hosted; ALTER ROLE member SET role = hosted")
	d.asAdmin().run(setUp("--protect-login member=@@"))
	d.refuses("member", "", "token_required")
	d.as("member").run(fenced + insert)
}

func whoMayFree(d database) {
	d.protect().as("shop").fails(setUp("--unprotect-login jobs"), "permission denied")
	d.refuses("jobs", "", "token_required")
	d.as("postgres").run(setUp("--unprotect-login jobs"))
	d.run(insert)
	d.protect().refuses("jobs", "", "token_required")

	bySuperuser := d.create(d.t)
	bySuperuser.as("postgres").run(setUp("--protect-login jobs=@@"))
	bySuperuser.asAdmin().fails(setUp("--unprotect-login jobs"), "permission denied")
}

func releasedScriptsFailLoudly(d database) {
	admin := d.protect().open(hosted, "")
	admin.fails(releasedUnprotect("jobs"), "permission denied")
	d.open("postgres", "").fails(releasedProtect("web", "other"), "another role owns")
	d.admin("GRANT SET ON PARAMETER fencepost.login_lease TO hosted")
	admin.fails(releasedProtect("web", "other"), "would free the logins")
	d.admin("REVOKE SET ON PARAMETER fencepost.login_lease FROM hosted")
	d.admin(releasedUnprotect("jobs")) // the guide states this limit: nothing can refuse a superuser's command
	d.refuses("jobs", "", "token_required")
}

func restoreOverListedLogin(d database) {
	d.admin("GRANT SET ON PARAMETER fencepost.login_lease TO hosted")
	d.open(hosted, "").do(releasedProtect("web", "other"))
	d.admin("REVOKE SET ON PARAMETER fencepost.login_lease FROM hosted")
	d.asAdmin().run("pg_dump -Fc -f @@.dump")
	d.protect().asAdmin().run("pg_restore --clean -d @@ @@.dump")
	d.refuses("web", "", "token_required")
	d.wantRepair("is not protected")
}

// The other server has no role jobs, and an unrelated role has its OID.
func sameOIDsElsewhere(d database, bin string) {
	d.protect().as("shop").run("pg_dump -f @@.sql")
	other := startHosted(d.t, bin)
	other.admin("ALTER ROLE jobs RENAME TO unrelated")
	d.equal(other.admin("SELECT 'unrelated'::regrole::oid"), d.admin("SELECT 'jobs'::regrole::oid"))
	other.admin("CREATE DATABASE " + d.name + " OWNER shop OID " + d.admin("SELECT oid FROM pg_database WHERE datname = '@@'"))
	restored := d.on(other.server)
	restored.asAdmin().run("psql -v ON_ERROR_STOP=1 -f @@.sql")
	restored.open("unrelated", "")
	restored.asAdmin().run(setUp("--protect-login web=other"))
	restored.open("unrelated", "")
}
