package fence

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/dbserver"
)

const loginGuide = "docs/guide/fence-login.md"

// runGuide runs the commands of a section as an administrator, and looks for the output that it shows.
func (d database) runGuide(heading string) {
	d.t.Helper()
	var script, shown string
	for _, block := range testdocs.Blocks(d.t, loginGuide, heading, "console") {
		for line := range strings.Lines(block.Text) {
			if command, ok := strings.CutPrefix(line, "$ "); ok || strings.HasSuffix(script, "&&\n") {
				script += command
			} else {
				shown += strings.ReplaceAll(regexp.QuoteMeta(strings.TrimSpace(line))+"…", "…", "(?s:.*)")
			}
		}
	}
	if out := d.asAdmin().run(script); !regexp.MustCompile(shown).MatchString(out) {
		d.t.Fatalf("%s\nprinted %q, want %q", script, out, shown)
	}
}

// exemptWeb follows the guide's advice for a serializable login.
func (d database) exemptWeb() {
	advice := testdocs.Blocks(d.t, loginGuide, "Serializable logins", "sql")[0].Text
	d.admin(strings.Replace(advice, "shop", d.name, 1))
}

func TestLoginGuide(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := onServer(t, dbserver.StartPostgres(t, bin))
		d.runGuide("An example")
		d.name = "shop"
		d = d.with("PGDATABASE=shop")
		for name, check := range map[string]func(database){"cron": cronLine, "JDBC": jdbcURL, "postgres.js": postgresJSURL, "sudo": underSudo} {
			t.Run(name, func(t *testing.T) {
				d := d
				d.t = t
				check(d)
			})
		}
		d.runGuide("See and reset the token")
		d.equal(d.admin("SELECT token FROM fencepost_login.tokens"), "0")
		d.runGuide("Dumps")
		d.equal(d.run("psql -U shop -d copy -Atc \"SELECT to_regnamespace('fencepost_login'), total FROM report\""), "|7")
		const withoutRandomKey = ` | grep -v '^\\.*restrict '`
		d.equal(d.run("cat schema.sql"+withoutRandomKey), d.run("pg_dump -U shop --schema-only copy"+withoutRandomKey))
		d.runGuide("Free the login")
		d.run("psql -c 'TABLE report'")
		d.awaitNoSession("jobs")

		d.admin("CREATE OR REPLACE FUNCTION fencepost_login.admit() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'broken'; END $$")
		d.refuses("postgres", "", "broken")
		d.runGuide("If nobody can connect")
		d.refuses("jobs", "", "token_required")
	})
}

func TestLoginGuideWithoutASuperuser(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := onServer(t, dbserver.StartPostgres(t, bin, hostedFlag(t, bin)))
		d.admin("CREATE ROLE hosted LOGIN CREATEROLE CREATEDB")
		d.administrator = hosted
		d.runGuide("An example")
		for _, heading := range []string{"See and reset the token", "Dumps", "Free the login", "Remove the trigger"} {
			d.with("PGDATABASE=shop").runGuide(heading)
		}
	})
}

func cronLine(d database) {
	_, line, _ := strings.Cut(testdocs.Blocks(d.t, loginGuide, "In cron", "crontab")[0].Text, " root ")
	d.equal(d.run(strings.Replace(line, "/usr/local/bin/payroll", "psql -Atc 'TABLE report'", 1)), "7")
}

const underPayroll = "fencepost lock payroll --fence-login -- "

// wantURL checks that a program needs the guide's URL with this prefix, and works with it.
func (d database) wantURL(prefix, program string) {
	url := regexp.MustCompile(`"` + prefix + `[^"]*"`).FindString(checkout.Read(d.t.(*testing.T), loginGuide))
	url = strings.Replace(url, "db.example", fmt.Sprint("127.0.0.1:", d.server.Port), 1)
	d.run(underPayroll + "sh -c '" + program + " " + url + "'")
	plain, _, _ := strings.Cut(url, "?")
	d.fails(underPayroll+program+" "+plain+`"`, "token_required")
}

func jdbcURL(d database) {
	testtools.Need(d.t, "java", "mvn")
	jar := tools.Jar(d.t, "org.postgresql:postgresql:42.7.15")
	d.run(`echo 'class Job { public static void main(String[] args) throws Exception {
		java.sql.DriverManager.getConnection(args[0], "jobs", "").close(); } }' >Job.java`)
	d.wantURL("jdbc:", "java -XX:TieredStopAtLevel=1 -cp "+jar+" Job.java")
}

func postgresJSURL(d database) {
	testtools.Need(d.t, "npm")
	dir := tools.Install(d.t, "npm install --silent --no-audit --no-fund --no-update-notifier --ignore-scripts --prefix . postgres@4.4.0")
	d.run(`echo 'const sql = require("postgres").default(process.argv[2]); sql.unsafe("TABLE report").finally(() => sql.end())' >job.cjs`)
	d.with("NODE_PATH="+dir+"/node_modules").wantURL("postgres:", "node job.cjs")
}

func underSudo(d database) {
	testtools.Need(d.t, "sudo")
	if os.Getuid() != 0 {
		d.t.Skip("only root can use sudo without a password")
	}
	psql := ` "$(command -v psql)" -X -h 127.0.0.1 -p $PGPORT -U jobs -d shop -c 'TABLE report'`
	d.run(underPayroll + regexp.MustCompile(`sudo --\S*`).FindString(checkout.Read(d.t.(*testing.T), loginGuide)) + psql)
	d.fails(underPayroll+"sudo"+psql, "token_required")
}
