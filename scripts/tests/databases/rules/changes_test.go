package rules

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// Cases of TestSetUp in which tables, names or privileges change around the guard.

func wantNoProtection(p *shop.Shop, table, column, text string) {
	p.T.Helper()
	if out, err := p.TryProtect(table, column); err == nil || !strings.Contains(out, text) {
		p.T.Fatalf("%s by %q: got %v and %q, want a failure with %q", table, column, err, out, text)
	}
}

func toRows(p *shop.Shop) {
	p.Want(p.Do("@", 20), "")
	wantNoProtection(p, "@", "tenant", "watermark as a whole")
	p.Protect("@", "")
	wantNoProtection(p, "@", "tenant", "watermark as a whole")
	p.Want(p.Do("@/1", 10, shop.AddToFirst), "token_required")
	watermarks := "fencepost_watermarks"
	if p.Dialect == guard.Postgres {
		watermarks = "fencepost.watermarks"
	}
	p.Own("DELETE FROM " + watermarks + " WHERE resource = '@'")
	p.Protect("@", "tenant")
	p.Want(p.Do("@/1", 21, shop.AddToFirst), "")
	p.Want(p.Do("@", 21), "")
	p.Protect("@", "tenant")
}

func swapped(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 20), "")
	p.Own("CREATE TABLE new@ LIKE @; RENAME TABLE @ TO old@, new@ TO @")
	wantNoProtection(p, "@", "", p.SQL("first drop @_guarded_insert"))
	p.Own("DROP TRIGGER @_guarded_insert; DROP TRIGGER @_guarded_update; DROP TRIGGER @_guarded_delete")
	p.Protect("@", "")
	p.Want(p.Exec(p.DB.SQL, "INSERT INTO @ VALUES (1, 1)"), "token_required")
	p.Want(p.Do("@", 19), "stale")
}

func namesakes(p *shop.Shop) {
	for _, schema := range []string{"east@", "west@", "north@"} {
		p.Own("CREATE SCHEMA " + schema + "; GRANT USAGE ON SCHEMA " + schema + " TO PUBLIC")
		p.Create(schema+".@", "(n int)")
	}
	in := func(schema, lease, token string, statements ...string) error {
		c := p.Begin("SET LOCAL search_path = " + schema)
		defer p.Exec(c, "COMMIT")
		return p.Exec(c, append([]string{"SELECT fencepost.guard('@', '" + lease + "', " + token + ")"}, statements...)...)
	}
	p.Want(p.Do("@", 20), "") // for any of the four tables
	p.Protect("west@.@", "")
	p.Want(in("west@", "payroll", "19"), "stale_token")
	p.Want(in("west@", "west", "7", "INSERT INTO @ VALUES (1)"), "")

	p.Protect("@", "")
	p.Want(in("east@", "payroll", "19"), "stale_token")
	p.Want(in("east@", "payroll", "50", "UPDATE public.@ SET n = 1"), "token_required")
	p.Want(in("east@", "payroll", "50", "INSERT INTO @ VALUES (1)"), "")
	p.Want(in("north@", "north", "1"), "")
	p.Want(p.Do("@", 20, shop.AddToFirst), "")
	p.Protect("east@.@", "")
	p.Want(p.Do("east@.@", 49), "stale")
}

func indirectWriters(p *shop.Shop) {
	p.Protect("@", "")
	c := p.Connect("reader")
	guarded := p.Call("@", 1) + ";"
	p.Own(`CREATE TABLE other@ (n int); CREATE VIEW reads@ AS SELECT * FROM other@ WHERE n IN (SELECT n FROM @);
		CREATE VIEW sum@ AS SELECT sum(n) FROM @; GRANT ALL ON reads@, sum@ TO reader;
		CREATE VIEW inner@ AS SELECT * FROM @; CREATE VIEW outer@ AS SELECT * FROM inner@; GRANT SELECT ON outer@ TO reader;
		CREATE FUNCTION pay@() RETURNS void LANGUAGE sql SECURITY DEFINER AS '` + shop.AddToFirst + "'")
	if p.Number(c, "SHOW server_version_num") >= 150000 {
		p.Own("CREATE VIEW invoker@ WITH (security_invoker) AS SELECT * FROM @; GRANT ALL ON invoker@ TO reader")
	}
	p.Want(p.Exec(c, "CREATE TEMP VIEW mine AS SELECT * FROM @;"+guarded), "may not guard")
	p.Own("GRANT UPDATE ON outer@ TO reader")
	p.Want(p.Exec(c, guarded+"UPDATE outer@ SET n = 1"), "")
	p.Own("REVOKE UPDATE ON outer@ FROM reader")
	guarded = p.Call("@", 2) + ";"
	p.Want(p.Exec(c, guarded+"SELECT pay@()"), "may not guard")

	// The hint's remedy allows this resource only, and no write.
	refusal, _ := errors.AsType[*pgconn.PgError](p.Exec(c, guarded))
	_, remedy, _ := strings.Cut(refusal.Hint, ": ")
	p.Own(remedy)
	p.Want(p.Exec(c, guarded+"SELECT pay@(); DELETE FROM may_guard_@"), "")
	p.Want(p.Exec(c, guarded+"INSERT INTO may_guard_@ DEFAULT VALUES"), "cannot insert")
	p.Own("CREATE TABLE secret@ (n int); DROP VIEW reads@")
	p.Want(p.Exec(c, p.Call("secret@", 2)), "may not guard")
	p.Own("DROP VIEW may_guard_@")

	guarded = p.Call("@", 3) + ";"
	p.Own("GRANT UPDATE ON fencepost.watermarks TO reader")
	defer p.Own("REVOKE UPDATE ON fencepost.watermarks FROM reader")
	p.Want(p.Exec(c, guarded+"SELECT pay@()"), "")
	p.WantSum(4)
}

func defaultPrivileges(t *testing.T, s shop.Store) {
	s.Client("CREATE DATABASE defaults OWNER keeper", "")
	p := s.Shop(t, "defaults")
	p.Own(`ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO reader, PUBLIC; ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO reader;
		ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC`)
	if out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(must.Get(p.Dialect.Schema()))); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	p.Protect("@", "")
	for _, statement := range []string{p.Call("@", 99), "DELETE FROM fencepost.watermarks", "DELETE FROM fencepost.sessions",
		"DELETE FROM fencepost.tables", "DELETE FROM fencepost.inherited", "SELECT nextval('fencepost.replaced')"} {
		p.Want(p.Exec(p.Connect("reader"), statement), "permission denied")
	}
	p.Begin(p.Call("@", 1), shop.AddToFirst, "COMMIT")
	p.WantSum(1)
}

func detached(p *shop.Shop) {
	p.Create("ev@", "(n int) PARTITION BY LIST (n)")
	p.Create("ev@_1", "PARTITION OF ev@ FOR VALUES IN (1)")
	p.Protect("ev@", "")
	p.Want(p.Do("ev@_1", 20), "")
	p.Own("ALTER TABLE ev@ DETACH PARTITION ev@_1")
	p.Protect("ev@_1", "")
	p.Want(p.Do("ev@_1", 19), "stale")
	p.Want(p.Do("ev@_1", 30, "INSERT INTO ev@_1 VALUES (1)"), "")
	p.Want(p.Do("ev@", 20), "")

	p.Own(`DROP TRIGGER fencepost_guarded ON ev@_1; DROP TRIGGER fencepost_guarded_row ON ev@_1;
		ALTER TABLE ev@ ATTACH PARTITION ev@_1 FOR VALUES IN (1)`)
	p.Protect("ev@", "")
	p.Want(p.Do("ev@", 29), "stale")
	p.Want(p.Do("ev@_1", 30, "INSERT INTO ev@ VALUES (1)"), "")
}
