//go:build orms

package databases

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

// Migration tools work on a guarded database, as docs/guide/database-life.md says.
func TestORMMigrations(t *testing.T) {
	ormTools().Python(t) // installing it must not count against a shop's time limit
	for _, d := range servers {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := newStore(t, d)
			t.Run("manage.py migrate", func(t *testing.T) { djangoMigrates(s.shop(t, "patient")) })
			t.Run("Alembic", func(t *testing.T) { alembicInstallsAndCompares(s.emptyDatabase(t, "alembic")) })
		})
	}
}

func djangoMigrates(p *shop) {
	p.ctx = p.t.Context() // Django starts four times, which a busy machine makes slow
	migrate := func(user string, args ...string) error {
		engine := "django.db.backends.mysql"
		if p.dialect == guard.Postgres {
			engine = "django.db.backends.postgresql"
		}
		database := must(json.Marshal(map[string]any{"ENGINE": engine, "HOST": "127.0.0.1", "PORT": p.port, "NAME": p.database, "USER": user}))
		cmd := exec.Command(ormTools().Python(p.t), append([]string{"-B", "testdata/migrations/manage.py", "migrate"}, args...)...)
		cmd.Env = append(os.Environ(), "DATABASE="+string(database))
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	p.db.SQL = p.connect("keeper") // the application runs as the owner
	p.want(migrate("keeper", "shop", "0001"), "")
	p.own("INSERT INTO shop_line (tenant) VALUES (7)")
	p.protect("shop_order", "")
	p.protect("shop_line", "tenant")
	p.want(p.do("shop_line/7", 20), "")

	// The first NOT NULL migration is of an empty table, and needs no privilege. The second has a row to change.
	p.want(migrate("keeper", "shop", "0002"), "")
	p.want(migrate("keeper"), "token_required")
	migrator, _ := p.addMaintainer()
	p.want(migrate(migrator), "")

	if n := p.number(p.db.SQL, "SELECT sum(n) FROM shop_line"); n != 3 {
		p.t.Errorf("the lines add up to %d, want 3", n)
	}
	if n := p.number(p.db.SQL, "SELECT sum(token) FROM "+p.guardTable("watermarks")); n != 20 {
		p.t.Errorf("the watermarks add up to %d, want 20", n)
	}
	p.want(p.exec(p.db.SQL, "INSERT INTO shop_refund VALUES (1)"), "")
	p.want(p.exec(p.db.SQL, "INSERT INTO shop_order VALUES (1, 'new')"), "token_required")
	p.want(p.exec(p.db.SQL, "DELETE FROM shop_line"), "token_required")
	p.want(p.do("shop_line/7", 19), "stale")
	p.want(p.do("shop_line/7", 20, "DELETE FROM shop_line WHERE tenant = 7"), "")
}

// alembicProgram runs the page's migration, and prints what Alembic proposes without and with the page's filter.
const alembicProgram = `
import sys
import sqlalchemy
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations

with sqlalchemy.create_engine(sys.argv[1]).begin() as connection:
    with Operations.context(MigrationContext.configure(connection)):
        upgrade()
    for options in ({}, {"include_name": include_name}):
        context = MigrationContext.configure(connection, opts={"include_schemas": connection.dialect.name == "postgresql", **options})
        print(*(change[1].fullname for change in compare_metadata(context, sqlalchemy.MetaData()) if change[0] == "remove_table"))
`

func alembicInstallsAndCompares(p *shop) {
	d, dir := p.dialect, p.t.TempDir()
	var program string
	blocks, scheme, watermarks := 2, "postgresql+psycopg", "fencepost.watermarks"
	if p.isMySQL() { // the page's third block replaces the first
		blocks, scheme, watermarks = 3, "mysql+pymysql", "fencepost_watermarks"
	}
	for _, block := range regexp.MustCompile("(?s)```python\n(.*?)```").FindAllSubmatch(must(os.ReadFile("../../../docs/guide/database-life.md")), blocks) {
		program += string(block[1])
	}
	plain := d.Plain(must(d.Schema()), must(d.Protect(p.table)), must(outbox.Schema(d)))
	p.want(os.WriteFile(filepath.Join(dir, "fencepost.sql"), []byte(plain), 0o600), "")
	p.want(os.WriteFile(filepath.Join(dir, "migration.py"), []byte(program+alembicProgram), 0o600), "")

	url := fmt.Sprintf("%s://keeper@127.0.0.1:%d/%s", scheme, p.port, p.database)
	out, err := exec.Command(ormTools().Python(p.t), "-W", "ignore", filepath.Join(dir, "migration.py"), url).CombinedOutput()

	unfiltered, filtered, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	if err != nil || !strings.Contains(unfiltered, watermarks) || !strings.Contains(unfiltered, "fencepost_outbox") || filtered != p.table {
		p.t.Fatalf("got %v and %q, want the guard's tables in the first line, and only %s in the second", err, out, p.table)
	}
	if p.isMySQL() {
		p.client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.level, p.database)
	}
	p.want(p.exec(p.db.SQL, addToFirst), "token_required")
	p.want(p.do("@", 20, addToFirst), "")
	p.want(p.do("@", 19), "stale")
}
