package databases

import (
	"slices"
	"strings"
	"testing"

	"fencepost/guard"
)

// What the tests of a database's life ask of a shop.

// removal is the SQL that removes the guard. MySQL has to be told the protected tables, former names first.
func (p *shop) removal(tables ...string) string {
	var text string
	if p.dialect == guard.MySQL {
		text = must(p.dialect.Schema())
		for _, table := range tables {
			text += must(p.dialect.Unprotect(p.sql(table)))
		}
	}
	return text + must(p.dialect.Remove())
}

// emptyDatabase is a shop in a new database, which has no guard.
func (s store) emptyDatabase(t *testing.T, name string) *shop {
	switch {
	case s.dialect == guard.Postgres:
		s.client("CREATE DATABASE "+name+" OWNER keeper; ALTER DATABASE "+name+" SET idle_in_transaction_session_timeout = '2h'", "")
	case s.isMySQL():
		s.client("CREATE DATABASE "+name+"; GRANT ALL ON "+name+".* TO keeper", "")
	}
	return s.shop(t, name)
}

// setUp runs SQL of the guard as its owner, through the database's command line.
func (p *shop) setUp(text string) {
	p.t.Helper()
	if out, err := p.pipe("keeper", p.database, p.dialect.Script(text)); err != nil {
		p.t.Fatalf("%v: %s", err, out)
	}
}

func (p *shop) wantFailure(text, message string) {
	p.t.Helper()
	if out, err := p.pipe("keeper", p.database, p.dialect.Script(text)); err == nil || !strings.Contains(out, message) {
		p.t.Fatalf("got %v and %q, want a failure with %q", err, out, message)
	}
}

func (p *shop) guardTable(name string) string {
	if p.dialect == guard.Postgres {
		return "fencepost." + name
	}
	return "fencepost_" + name
}

func (p *shop) superuser() string {
	if p.dialect == guard.Postgres {
		return "postgres"
	}
	return "root"
}

// addMaintainer creates a user with the owner's privileges, who may also write without the guard.
func (p *shop) addMaintainer() (name string, revoke func()) {
	name = p.sql("migrator@")
	if p.dialect == guard.Postgres {
		p.client(p.sql(`DO $$ BEGIN CREATE ROLE fencepost_maintenance; EXCEPTION WHEN duplicate_object THEN END $$;
			CREATE ROLE migrator@ LOGIN IN ROLE keeper, fencepost_maintenance; ALTER ROLE migrator@ SET role = keeper`), "")
		return name, func() { p.client("REVOKE fencepost_maintenance FROM "+name, "") }
	}
	p.client(p.sql("CREATE USER migrator@; GRANT ALL ON "+p.database+".* TO migrator@; INSERT INTO fencepost_maintainers VALUES ('migrator@')"), p.database)
	return name, func() { p.own("DELETE FROM fencepost_maintainers") }
}

// wantStatus compares the status view's rows for this shop's resources, in any order. NULL is "-".
func (p *shop) wantStatus(want ...string) {
	p.t.Helper()
	rows, err := p.connect("keeper").QueryContext(p.ctx, "SELECT resource, table_name, column_name, protection, lease, token FROM "+p.guardTable("status"))
	p.want(err, "")
	defer rows.Close()
	var got []string
	for rows.Next() {
		var values [6]*string
		p.want(rows.Scan(&values[0], &values[1], &values[2], &values[3], &values[4], &values[5]), "")
		words := slices.Repeat([]string{"-"}, len(values))
		for i, value := range values {
			if value != nil {
				words[i] = strings.ReplaceAll(*value, p.table, "@")
			}
		}
		if table, _, _ := strings.Cut(words[0], "/"); strings.HasSuffix(table, "@") {
			got = append(got, strings.Join(words, " "))
		}
	}
	p.want(rows.Err(), "")
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		p.t.Fatalf("the status is %q, want %q", got, want)
	}
}

// wantNoCode fails if the database has a function, a trigger or a view.
func (p *shop) wantNoCode() {
	p.t.Helper()
	query := `SELECT (SELECT count(*) FROM information_schema.routines WHERE routine_schema = DATABASE())
		+ (SELECT count(*) FROM information_schema.triggers WHERE trigger_schema = DATABASE())
		+ (SELECT count(*) FROM information_schema.views WHERE table_schema = DATABASE())`
	switch p.dialect {
	case guard.Postgres:
		query = `SELECT (SELECT count(*) FROM pg_proc WHERE pronamespace::regnamespace::text IN ('public', 'fencepost'))
			+ (SELECT count(*) FROM pg_trigger WHERE NOT tgisinternal) + (SELECT count(*) FROM pg_views WHERE schemaname IN ('public', 'fencepost'))`
	case guard.SQLite:
		query = "SELECT count(*) FROM sqlite_master WHERE type IN ('trigger', 'view')"
	}
	if n := p.number(p.connect(p.superuser()), query); n != 0 {
		p.t.Errorf("%d functions, triggers and views are left", n)
	}
}
