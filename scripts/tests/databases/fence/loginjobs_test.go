package fence

import (
	"path/filepath"
	"testing"

	"fencepost/scripts/tests/databases/internal/must"
)

// Each job replaces the table report by one with the sum of the orders.
func TestJobsThatReplaceTheirTables(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		const version = "scripts/tests/databases/fence/testdata/.python-version"
		const pins = "scripts/tests/databases/fence/testdata/requirements.txt"
		python := tools.Install(t, `
			cp "$ROOT/`+version+`" . # a version manager looks for it in the current directory
			"python$(cat .python-version)" -m venv .
			bin/pip install -q --disable-pip-version-check --no-compile --no-deps -r "$ROOT/`+pins+`"`, version, pins)
		server := startWithRoles(t, bin).with("BIN="+python+"/bin", "DATA="+must.Get(filepath.Abs("testdata")),
			"DO_NOT_TRACK=1", "DBT_SEND_ANONYMOUS_USAGE_STATS=false")
		server.run(`cp -R "$DATA/dbt" .`)
		for name, job := range map[string]struct{ command, replacement string }{
			"dbt":        {`"$BIN/dbt" build --project-dir ~/dbt --profiles-dir ~/dbt`, "rename to"},
			"pandas":     {`"$BIN/python" "$DATA/report.py"`, "CREATE TABLE"},
			"pg_restore": {`pg_restore --clean --if-exists --exit-on-error -d "$PGDATABASE" ~/report.dump`, "DROP TABLE"},
		} {
			t.Run(name, func(t *testing.T) {
				d := server.create(t).protect()
				unfenced := server.create(t)
				source := server.create(t)
				nextNight := func() {
					for _, each := range []database{d, unfenced, source} {
						each.admin("INSERT INTO orders VALUES (7)")
					}
					source.run(`psql -c 'DROP TABLE IF EXISTS report; CREATE TABLE report AS SELECT sum(n) AS total FROM orders'
						pg_dump -Fc -t report -f report.dump`)
				}
				wantReport := func(total string) {
					const report = `psql -U shop -c '\dt' -c '\d report' -c 'TABLE report'`
					d.equal(d.run(report), unfenced.run(report))
					d.equal(d.admin("SELECT total FROM report"), total)
				}
				for _, total := range []string{"7", "14"} {
					nextNight()
					unfenced.run(job.command)
					d.run(fenced + job.command)
					wantReport(total)
				}

				// The holder is replaced while it connects, and then in the middle of its work.
				nextNight()
				for _, message := range []string{"fencepost.token=", job.replacement} {
					g := d.gateAt(message, 1)
					former := g.start("--fence-login", job.command)
					g.awaitMessage()
					d.expire()
					d.takeOver()
					g.open()
					d.wantShutOut(former)
					wantReport("14")
				}
			})
		}
	})
}
