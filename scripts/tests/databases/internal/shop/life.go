package shop

import (
	"slices"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
)

// What the tests of a database's life ask of a shop.

// Removal is the SQL that removes the guard. MySQL has to be told the protected tables, former names first.
func (p *Shop) Removal(tables ...string) string {
	var text string
	if p.Dialect == guard.MySQL {
		text = must.Get(p.Dialect.Schema())
		for _, table := range tables {
			text += must.Get(p.Dialect.Unprotect(p.SQL(table)))
		}
	}
	return text + must.Get(p.Dialect.Remove())
}

// EmptyDatabase is a shop in a new database, which has no guard.
func (s Store) EmptyDatabase(t *testing.T, name string) *Shop {
	switch {
	case s.Dialect == guard.Postgres:
		s.Client("CREATE DATABASE "+name+" OWNER keeper; ALTER DATABASE "+name+" SET idle_in_transaction_session_timeout = '2h'", "")
	case s.IsMySQL():
		s.Client("CREATE DATABASE "+name+"; GRANT ALL ON "+name+".* TO keeper", "")
	}
	return s.Shop(t, name)
}

// SetUp runs SQL of the guard as its owner, through the database's command line.
func (p *Shop) SetUp(text string) {
	p.T.Helper()
	if out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(text)); err != nil {
		p.T.Fatalf("%v: %s", err, out)
	}
}

func (p *Shop) WantFailure(text, message string) {
	p.T.Helper()
	if out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(text)); err == nil || !strings.Contains(out, message) {
		p.T.Fatalf("got %v and %q, want a failure with %q", err, out, message)
	}
}

func (p *Shop) GuardTable(name string) string {
	if p.Dialect == guard.Postgres {
		return "fencepost." + name
	}
	return "fencepost_" + name
}

func (p *Shop) Superuser() string {
	if p.Dialect == guard.Postgres {
		return "postgres"
	}
	return "root"
}

// AddMaintainer creates a user with the owner's privileges, who may also write without the guard.
func (p *Shop) AddMaintainer() (name string, revoke func()) {
	name = p.SQL("migrator@")
	if p.Dialect == guard.Postgres {
		p.Client(p.SQL(`DO $$ BEGIN CREATE ROLE fencepost_maintenance; EXCEPTION WHEN duplicate_object THEN END $$;
			CREATE ROLE migrator@ LOGIN IN ROLE keeper, fencepost_maintenance; ALTER ROLE migrator@ SET role = keeper`), "")
		return name, func() { p.Client("REVOKE fencepost_maintenance FROM "+name, "") }
	}
	p.Client(p.SQL("CREATE USER migrator@; GRANT ALL ON "+p.Database+".* TO migrator@; INSERT INTO fencepost_maintainers VALUES ('migrator@')"), p.Database)
	return name, func() { p.Own("DELETE FROM fencepost_maintainers") }
}

// WantStatus compares the status view's rows for this shop's resources, in any order. NULL is "-".
func (p *Shop) WantStatus(want ...string) {
	p.T.Helper()
	rows, err := p.Connect("keeper").QueryContext(p.Ctx, "SELECT resource, table_name, column_name, protection, lease, token FROM "+p.GuardTable("status"))
	p.Want(err, "")
	defer rows.Close()
	var got []string
	for rows.Next() {
		var values [6]*string
		p.Want(rows.Scan(&values[0], &values[1], &values[2], &values[3], &values[4], &values[5]), "")
		words := slices.Repeat([]string{"-"}, len(values))
		for i, value := range values {
			if value != nil {
				words[i] = strings.ReplaceAll(*value, p.Table, "@")
			}
		}
		if table, _, _ := strings.Cut(words[0], "/"); strings.HasSuffix(table, "@") {
			got = append(got, strings.Join(words, " "))
		}
	}
	p.Want(rows.Err(), "")
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		p.T.Fatalf("the status is %q, want %q", got, want)
	}
}

// WantNoCode fails if the database has a function, a trigger or a view.
func (p *Shop) WantNoCode() {
	p.T.Helper()
	query := `SELECT (SELECT count(*) FROM information_schema.routines WHERE routine_schema = DATABASE())
		+ (SELECT count(*) FROM information_schema.triggers WHERE trigger_schema = DATABASE())
		+ (SELECT count(*) FROM information_schema.views WHERE table_schema = DATABASE())`
	switch p.Dialect {
	case guard.Postgres:
		query = `SELECT (SELECT count(*) FROM pg_proc WHERE pronamespace::regnamespace::text IN ('public', 'fencepost'))
			+ (SELECT count(*) FROM pg_trigger WHERE NOT tgisinternal) + (SELECT count(*) FROM pg_views WHERE schemaname IN ('public', 'fencepost'))`
	case guard.SQLite:
		query = "SELECT count(*) FROM sqlite_master WHERE type IN ('trigger', 'view')"
	}
	if n := p.Number(p.Connect(p.Superuser()), query); n != 0 {
		p.T.Errorf("%d functions, triggers and views are left", n)
	}
}
