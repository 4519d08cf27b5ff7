package compat

import (
	"database/sql"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// releases are the commits of the releases, the oldest first.
var releases = []string{
	"28f7d6ae82104d1a4321868c75f1c198bb43e082", // 0.1.0
	"90f177254a181252384ae801ca39ac292c09df70", // 0.2.0
	"98bb882d60084bee5ac8953b986692328e863ef6", // 0.3.0
	"a55bfa317274706ea7e3fb50bd0ddac69959a905", // 0.4.0
	"5f0cd7b25907c1621b39e4ad69fc972aa56d2d25", // 0.5.0
	"e5a6907490c30c063ec27643da79f93b3e6d9219", // 0.6.0
	"9af102d0386c948348b97713369704b934c26e47", // 0.7.0
	"97f872ad0d80e3f96e81bca72f86ef737a83fda0", // 0.8.0
	"755569972fb132a720028f6166be28efbbb2f7f8", // 0.9.0
	"9d196166dd367bdb7f1acc01e3e266795c2bd6e3", // 0.10.0
	"f8a3e8305815f01fea0157ea3254de7293140a52", // 0.11.0
	"1e4670ca7914ff94a2c859103bb4b6b0fe4ca6cf", // 0.11.1
	"927cff0753a5583749fb8af640e5eb1542d45ef6", // 0.12.0
	"690405e94a09d6bc7a9d2641c84cde4527f92feb", // 0.13.0
}

// sampleSince returns the releases from that index on. With SAMPLE_SEED, it keeps only the newest,
// and an older one that the seed chooses, so that CI takes no longer with each release.
func sampleSince(first int) []string {
	newest := len(releases) - 1
	chosen := append(testtools.Sample(releases[1:newest]), releases[newest]) // the first needs no build, and has its own tests
	return slices.DeleteFunc(slices.Clone(releases[first:]), func(commit string) bool { return !slices.Contains(chosen, commit) })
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
func releasedProtection(p *shop.Shop, table string) string {
	if p.Dialect == guard.SQLite {
		return ""
	}
	return strings.ReplaceAll(released(p.T, "guard/schema/"+string(p.Dialect)+"-table.sql"), "{table}", p.SQL(table))
}

// releasedShop is a database that the released version has set up.
func releasedShop(t *testing.T, d guard.Dialect) *shop.Shop {
	s := shop.NewStore(t, d)
	switch d {
	case guard.Postgres:
		s.Client("CREATE DATABASE released OWNER keeper", "")
	case guard.MariaDB:
		s.Client("CREATE DATABASE released; GRANT ALL ON released.* TO keeper", "")
	}
	p := s.Shop(t, "released")
	install(p, released(t, "guard/schema/"+string(d)+".sql")+released(t, "guard/outbox/schema/"+string(d)+".sql")+releasedProtection(p, "@"))
	switch d {
	case guard.Postgres:
		p.Own("GRANT ALL ON ALL TABLES IN SCHEMA public TO writers")
	case guard.MariaDB:
		s.Client("GRANT SELECT, INSERT, UPDATE, DELETE ON released.* TO "+p.Level+"; GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.Level, "released")
	}
	return p
}

func install(p *shop.Shop, text string) {
	p.T.Helper()
	if out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(text)); err != nil {
		p.T.Fatalf("%v: %s", err, out)
	}
}

// The new code works on the released schema, and the new schema keeps its data, calls and names.
func TestCompatWithTheReleasedSchema(t *testing.T) {
	for _, d := range []guard.Dialect{guard.Postgres, guard.MariaDB, guard.SQLite} {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			p := releasedShop(t, d)
			box := outbox.Outbox{DB: p.DB}
			c := p.Begin("COMMIT") // outlives the upgrade
			work := func(token uint64) {
				for _, resource := range []string{p.Table, "mail/7 é"} {
					err := p.DB.Fence(p.Ctx, resource, shop.Payroll(token-1))
					if refused, ok := errors.AsType[*guard.RefusedError](err); token > 1 && (!ok || refused.Accepted != shop.Payroll(token)) {
						t.Fatalf("%s: got %v, want a refusal by token %d", resource, err, token)
					}
					p.Want(p.DB.Do(p.Ctx, resource, shop.Payroll(token+1), func(tx *sql.Tx) error {
						return box.Add(p.Ctx, tx, resource, shop.Payroll(token+1), []byte("body"))
					}), "")
				}
				p.Want(p.Exec(c, "BEGIN", p.Call("@", token+1), shop.AddToFirst, "COMMIT"), "")
				if d != guard.SQLite {
					p.Want(p.Exec(p.Connect(p.Level), shop.AddToFirst), "token_required")
				}
			}
			work(1)
			work(2)
			install(p, must.Get(d.Schema())+must.Get(outbox.Schema(d)))
			work(3)
			p.Protect("@", "")
			work(4)
			p.WantSum(4)
			if n := p.Number(p.DB.SQL, "SELECT sum(sequence) FROM fencepost_outbox"); n != 2*(1+2+3+4) {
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
		p.Own("CREATE SCHEMA " + schema + "; GRANT USAGE ON SCHEMA " + schema + " TO PUBLIC")
		p.Create(schema+".items", "(n int)")
		install(p, "SET search_path = "+schema+";"+released(t, "guard/schema/postgres.sql")+releasedProtection(p, "items"))
	}
	p.Create("east.solo", "(n int)")
	p.Create("ev", "(n int) PARTITION BY LIST (n)")
	p.Create("ev_1", "PARTITION OF ev DEFAULT")
	p.Create("lines", "(n int)")
	install(p, releasedProtection(p, "ev_1")+releasedProtection(p, "ev")+"SET search_path = east;"+releasedProtection(p, "solo"))
	p.Own("CREATE TRIGGER mine BEFORE INSERT ON lines EXECUTE FUNCTION fencepost_guarded('@')")
	p.Want(errors.Join(p.Do("items", 20), p.Do("solo", 20), p.Do("ev_1", 20), p.Do("ev", 10), p.Do("@", 20)), "")

	install(p, must.Get(guard.Postgres.Schema()))

	for _, tt := range [][3]string{{"east", "items", "items"}, {"west", "items", "items"}, {"public", "solo", "east.solo"},
		{"public", "ev", "ev_1"}, {"public", "ev_1", "ev"}, {"public", "@", "lines"}} {
		path, insert := "SET LOCAL search_path = "+tt[0], "INSERT INTO "+tt[2]+" VALUES (1)"
		c := p.Begin(path, p.Call(tt[1], 20), insert, "COMMIT", "BEGIN", path)
		p.Want(p.Exec(c, insert), "token_required")
		p.Want(p.Exec(c, "ROLLBACK", "BEGIN", path, p.Call(tt[1], 19)), "stale_token")
	}
	p.Want(p.Do("east.items", 21, "INSERT INTO west.items VALUES (1)"), "token_required")
}

// The released version let every role guard.
func TestCompatWarnsOfIndirectWriters(t *testing.T) {
	t.Parallel()
	p := releasedShop(t, guard.Postgres)
	p.Own(`CREATE TABLE other (n int); CREATE VIEW plain AS SELECT * FROM @; CREATE VIEW joined AS SELECT * FROM @ WHERE n IN (SELECT n FROM other);
		CREATE FUNCTION pay() RETURNS void LANGUAGE sql SECURITY DEFINER AS '` + shop.AddToFirst + "'")
	for _, want := range []int{2, 0} {
		out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(must.Get(p.Dialect.Schema())))
		if err != nil || strings.Count(out, "WARNING") != want || want > 0 && !(strings.Contains(out, "pay()") && strings.Contains(out, "joined")) {
			t.Errorf("got %v and %q, want %d warnings", err, out, want)
		}
	}
}
