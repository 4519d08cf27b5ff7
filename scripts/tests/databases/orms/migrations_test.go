package orms_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// Migration tools work on a guarded database, as docs/guide/database-life.md says.
func TestORMMigrations(t *testing.T) {
	ormTools.Python(t) // installing it must not count against a shop's time limit
	for _, d := range dbserver.Servers {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := shop.NewStore(t, d)
			t.Run("manage.py migrate", func(t *testing.T) { djangoMigrates(s.Shop(t, "patient")) })
			t.Run("Alembic", func(t *testing.T) { alembicInstallsAndCompares(s.EmptyDatabase(t, "alembic")) })
		})
	}
}

func djangoMigrates(p *shop.Shop) {
	p.Ctx = p.T.Context() // Django starts four times, which a busy machine makes slow
	migrate := func(user string, args ...string) error {
		engine := "django.db.backends.mysql"
		if p.Dialect == guard.Postgres {
			engine = "django.db.backends.postgresql"
		}
		database := must.Get(json.Marshal(map[string]any{"ENGINE": engine, "HOST": "127.0.0.1", "PORT": p.Port, "NAME": p.Database, "USER": user}))
		cmd := exec.Command(ormTools.Python(p.T), append([]string{"-B", "testdata/migrations/manage.py", "migrate"}, args...)...)
		cmd.Env = append(os.Environ(), "DATABASE="+string(database))
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	p.DB.SQL = p.Connect("keeper") // the application runs as the owner
	p.Want(migrate("keeper", "shop", "0001"), "")
	p.Own("INSERT INTO shop_line (tenant) VALUES (7)")
	p.Protect("shop_order", "")
	p.Protect("shop_line", "tenant")
	p.Want(p.Do("shop_line/7", 20), "")

	// The first NOT NULL migration is of an empty table, and needs no privilege. The second has a row to change.
	p.Want(migrate("keeper", "shop", "0002"), "")
	p.Want(migrate("keeper"), "token_required")
	migrator, _ := p.AddMaintainer()
	p.Want(migrate(migrator), "")

	if n := p.Number(p.DB.SQL, "SELECT sum(n) FROM shop_line"); n != 3 {
		p.T.Errorf("the lines add up to %d, want 3", n)
	}
	if n := p.Number(p.DB.SQL, "SELECT sum(token) FROM "+p.GuardTable("watermarks")); n != 20 {
		p.T.Errorf("the watermarks add up to %d, want 20", n)
	}
	p.Want(p.Exec(p.DB.SQL, "INSERT INTO shop_refund VALUES (1)"), "")
	p.Want(p.Exec(p.DB.SQL, "INSERT INTO shop_order VALUES (1, 'new')"), "token_required")
	p.Want(p.Exec(p.DB.SQL, "DELETE FROM shop_line"), "token_required")
	p.Want(p.Do("shop_line/7", 19), "stale")
	p.Want(p.Do("shop_line/7", 20, "DELETE FROM shop_line WHERE tenant = 7"), "")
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

func alembicInstallsAndCompares(p *shop.Shop) {
	d, dir := p.Dialect, p.T.TempDir()
	var program string
	blocks, scheme, watermarks := 2, "postgresql+psycopg", "fencepost.watermarks"
	if p.IsMySQL() { // the page's third block replaces the first
		blocks, scheme, watermarks = 3, "mysql+pymysql", "fencepost_watermarks"
	}
	for _, block := range testdocs.Blocks(p.T, "docs/guide/database-life.md", "", "python")[:blocks] {
		program += block.Text
	}
	plain := d.Plain(must.Get(d.Schema()), must.Get(d.Protect(p.Table)), must.Get(outbox.Schema(d)))
	p.Want(os.WriteFile(filepath.Join(dir, "fencepost.sql"), []byte(plain), 0o600), "")
	p.Want(os.WriteFile(filepath.Join(dir, "migration.py"), []byte(program+alembicProgram), 0o600), "")

	url := fmt.Sprintf("%s://keeper@127.0.0.1:%d/%s", scheme, p.Port, p.Database)
	out, err := exec.Command(ormTools.Python(p.T), "-W", "ignore", filepath.Join(dir, "migration.py"), url).CombinedOutput()

	unfiltered, filtered, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	if err != nil || !strings.Contains(unfiltered, watermarks) || !strings.Contains(unfiltered, "fencepost_outbox") || filtered != p.Table {
		p.T.Fatalf("got %v and %q, want the guard's tables in the first line, and only %s in the second", err, out, p.Table)
	}
	if p.IsMySQL() {
		p.Client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.Level, p.Database)
	}
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "token_required")
	p.Want(p.Do("@", 20, shop.AddToFirst), "")
	p.Want(p.Do("@", 19), "stale")
}
