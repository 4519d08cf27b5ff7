//go:build compat

package databases

import (
	"database/sql"
	"errors"
	"os/exec"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

// releases are the commits of the releases, the oldest first.
var releases = []string{
	"28f7d6ae82104d1a4321868c75f1c198bb43e082", // 0.1.0
	"90f177254a181252384ae801ca39ac292c09df70", // 0.2.0
	"98bb882d60084bee5ac8953b986692328e863ef6", // 0.3.0
}

// released is a file of 0.1.0. The tests in this file are about that release.
func released(t *testing.T, path string) string {
	t.Helper()
	text, err := exec.Command("git", "show", releases[0]+":"+path).Output()
	if err != nil {
		t.Fatalf("reading the released %s needs the git history: %v", path, err)
	}
	return string(text)
}

// releasedProtection is what --protect printed.
func releasedProtection(p *shop, table string) string {
	if p.dialect == guard.SQLite {
		return ""
	}
	return strings.ReplaceAll(released(p.t, "guard/schema/"+string(p.dialect)+"-table.sql"), "{table}", p.sql(table))
}

// releasedShop is a database that the released version has set up.
func releasedShop(t *testing.T, d guard.Dialect) *shop {
	s := newStore(t, d)
	switch d {
	case guard.Postgres:
		s.client("CREATE DATABASE released OWNER keeper", "")
	case guard.MariaDB:
		s.client("CREATE DATABASE released; GRANT ALL ON released.* TO keeper", "")
	}
	p := s.shop(t, "released")
	p.install(released(t, "guard/schema/"+string(d)+".sql") + released(t, "guard/outbox/schema/"+string(d)+".sql") + releasedProtection(p, "@"))
	switch d {
	case guard.Postgres:
		p.own("GRANT ALL ON ALL TABLES IN SCHEMA public TO writers")
	case guard.MariaDB:
		s.client("GRANT SELECT, INSERT, UPDATE, DELETE ON released.* TO "+p.level+"; GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.level, "released")
	}
	return p
}

func (p *shop) install(text string) {
	p.t.Helper()
	if out, err := p.pipe("keeper", p.database, p.dialect.Script(text)); err != nil {
		p.t.Fatalf("%v: %s", err, out)
	}
}

// The new code works on the released schema, and the new schema keeps its data, calls and names.
func TestCompatWithTheReleasedSchema(t *testing.T) {
	for _, d := range []guard.Dialect{guard.Postgres, guard.MariaDB, guard.SQLite} {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			p := releasedShop(t, d)
			box := outbox.Outbox{DB: p.db}
			c := p.begin("COMMIT") // outlives the upgrade
			work := func(token uint64) {
				for _, resource := range []string{p.table, "mail/7 é"} {
					err := p.db.Fence(p.ctx, resource, payroll(token-1))
					if refused, ok := errors.AsType[*guard.RefusedError](err); token > 1 && (!ok || refused.Accepted != payroll(token)) {
						t.Fatalf("%s: got %v, want a refusal by token %d", resource, err, token)
					}
					p.want(p.db.Do(p.ctx, resource, payroll(token+1), func(tx *sql.Tx) error {
						return box.Add(p.ctx, tx, resource, payroll(token+1), []byte("body"))
					}), "")
				}
				p.want(p.exec(c, "BEGIN", p.call("@", token+1), addToFirst, "COMMIT"), "")
				if d != guard.SQLite {
					p.want(p.exec(p.connect(p.level), addToFirst), "token_required")
				}
			}
			work(1)
			work(2)
			p.install(must(d.Schema()) + must(outbox.Schema(d)))
			work(3)
			p.protect("@", "")
			work(4)
			p.wantSum(4)
			if n := p.number(p.db.SQL, "SELECT sum(sequence) FROM fencepost_outbox"); n != 2*(1+2+3+4) {
				t.Errorf("the outbox's sequence numbers add up to %d", n)
			}
		})
	}
}

// The released version confused tables of different schemas, and kept partitions apart.
func TestCompatWithReleasedNames(t *testing.T) {
	t.Parallel()
	p := releasedShop(t, guard.Postgres)
	for _, schema := range []string{"east", "west"} {
		p.own("CREATE SCHEMA " + schema + "; GRANT USAGE ON SCHEMA " + schema + " TO PUBLIC")
		p.create(schema+".items", "(n int)")
		p.install("SET search_path = " + schema + ";" + released(t, "guard/schema/postgres.sql") + releasedProtection(p, "items"))
	}
	p.create("east.solo", "(n int)")
	p.create("ev", "(n int) PARTITION BY LIST (n)")
	p.create("ev_1", "PARTITION OF ev DEFAULT")
	p.create("lines", "(n int)")
	p.install(releasedProtection(p, "ev_1") + releasedProtection(p, "ev") + "SET search_path = east;" + releasedProtection(p, "solo"))
	p.own("CREATE TRIGGER mine BEFORE INSERT ON lines EXECUTE FUNCTION fencepost_guarded('@')")
	p.want(errors.Join(p.do("items", 20), p.do("solo", 20), p.do("ev_1", 20), p.do("ev", 10), p.do("@", 20)), "")

	p.install(must(guard.Postgres.Schema()))

	for _, tt := range [][3]string{{"east", "items", "items"}, {"west", "items", "items"}, {"public", "solo", "east.solo"},
		{"public", "ev", "ev_1"}, {"public", "ev_1", "ev"}, {"public", "@", "lines"}} {
		path, insert := "SET LOCAL search_path = "+tt[0], "INSERT INTO "+tt[2]+" VALUES (1)"
		c := p.begin(path, p.call(tt[1], 20), insert, "COMMIT", "BEGIN", path)
		p.want(p.exec(c, insert), "token_required")
		p.want(p.exec(c, "ROLLBACK", "BEGIN", path, p.call(tt[1], 19)), "stale_token")
	}
	p.want(p.do("east.items", 21, "INSERT INTO west.items VALUES (1)"), "token_required")
}

// The released version let every role guard.
func TestCompatWarnsOfIndirectWriters(t *testing.T) {
	t.Parallel()
	p := releasedShop(t, guard.Postgres)
	p.own(`CREATE TABLE other (n int); CREATE VIEW plain AS SELECT * FROM @; CREATE VIEW joined AS SELECT * FROM @ WHERE n IN (SELECT n FROM other);
		CREATE FUNCTION pay() RETURNS void LANGUAGE sql SECURITY DEFINER AS '` + addToFirst + "'")
	for _, want := range []int{2, 0} {
		out, err := p.pipe("keeper", p.database, p.dialect.Script(must(p.dialect.Schema())))
		if err != nil || strings.Count(out, "WARNING") != want || want > 0 && !(strings.Contains(out, "pay()") && strings.Contains(out, "joined")) {
			t.Errorf("got %v and %q, want %d warnings", err, out, want)
		}
	}
}
