package databases

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/guard"
)

// Cases of TestSetUp in which tables, names or privileges change around the guard.

func (p *shop) wantNoProtection(table, column, text string) {
	p.t.Helper()
	if out, err := p.tryProtect(table, column); err == nil || !strings.Contains(out, text) {
		p.t.Fatalf("%s by %q: got %v and %q, want a failure with %q", table, column, err, out, text)
	}
}

func toRows(p *shop) {
	p.want(p.do("@", 20), "")
	p.wantNoProtection("@", "tenant", "watermark as a whole")
	p.protect("@", "")
	p.wantNoProtection("@", "tenant", "watermark as a whole")
	p.want(p.do("@/1", 10, addToFirst), "token_required")
	watermarks := "fencepost_watermarks"
	if p.dialect == guard.Postgres {
		watermarks = "fencepost.watermarks"
	}
	p.own("DELETE FROM " + watermarks + " WHERE resource = '@'")
	p.protect("@", "tenant")
	p.want(p.do("@/1", 21, addToFirst), "")
	p.want(p.do("@", 21), "")
	p.protect("@", "tenant")
}

func swapped(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 20), "")
	p.own("CREATE TABLE new@ LIKE @; RENAME TABLE @ TO old@, new@ TO @")
	p.wantNoProtection("@", "", p.sql("first drop @_guarded_insert"))
	p.own("DROP TRIGGER @_guarded_insert; DROP TRIGGER @_guarded_update; DROP TRIGGER @_guarded_delete")
	p.protect("@", "")
	p.want(p.exec(p.db.SQL, "INSERT INTO @ VALUES (1, 1)"), "token_required")
	p.want(p.do("@", 19), "stale")
}

func namesakes(p *shop) {
	for _, schema := range []string{"east@", "west@", "north@"} {
		p.own("CREATE SCHEMA " + schema + "; GRANT USAGE ON SCHEMA " + schema + " TO PUBLIC")
		p.create(schema+".@", "(n int)")
	}
	in := func(schema, lease, token string, statements ...string) error {
		c := p.begin("SET LOCAL search_path = " + schema)
		defer p.exec(c, "COMMIT")
		return p.exec(c, append([]string{"SELECT fencepost.guard('@', '" + lease + "', " + token + ")"}, statements...)...)
	}
	p.want(p.do("@", 20), "") // for any of the four tables
	p.protect("west@.@", "")
	p.want(in("west@", "payroll", "19"), "stale_token")
	p.want(in("west@", "west", "7", "INSERT INTO @ VALUES (1)"), "")

	p.protect("@", "")
	p.want(in("east@", "payroll", "19"), "stale_token")
	p.want(in("east@", "payroll", "50", "UPDATE public.@ SET n = 1"), "token_required")
	p.want(in("east@", "payroll", "50", "INSERT INTO @ VALUES (1)"), "")
	p.want(in("north@", "north", "1"), "")
	p.want(p.do("@", 20, addToFirst), "")
	p.protect("east@.@", "")
	p.want(p.do("east@.@", 49), "stale")
}

func indirectWriters(p *shop) {
	p.protect("@", "")
	c := p.connect("reader")
	guarded := p.call("@", 1) + ";"
	p.own(`CREATE TABLE other@ (n int); CREATE VIEW reads@ AS SELECT * FROM other@ WHERE n IN (SELECT n FROM @);
		CREATE VIEW sum@ AS SELECT sum(n) FROM @; GRANT ALL ON reads@, sum@ TO reader;
		CREATE VIEW inner@ AS SELECT * FROM @; CREATE VIEW outer@ AS SELECT * FROM inner@; GRANT SELECT ON outer@ TO reader;
		CREATE FUNCTION pay@() RETURNS void LANGUAGE sql SECURITY DEFINER AS '` + addToFirst + "'")
	if p.number(c, "SHOW server_version_num") >= 150000 {
		p.own("CREATE VIEW invoker@ WITH (security_invoker) AS SELECT * FROM @; GRANT ALL ON invoker@ TO reader")
	}
	p.want(p.exec(c, "CREATE TEMP VIEW mine AS SELECT * FROM @;"+guarded), "may not guard")
	p.own("GRANT UPDATE ON outer@ TO reader")
	p.want(p.exec(c, guarded+"UPDATE outer@ SET n = 1"), "")
	p.own("REVOKE UPDATE ON outer@ FROM reader")
	guarded = p.call("@", 2) + ";"
	p.want(p.exec(c, guarded+"SELECT pay@()"), "may not guard")

	// The hint's remedy allows this resource only, and no write.
	refusal, _ := errors.AsType[*pgconn.PgError](p.exec(c, guarded))
	_, remedy, _ := strings.Cut(refusal.Hint, ": ")
	p.own(remedy)
	p.want(p.exec(c, guarded+"SELECT pay@(); DELETE FROM may_guard_@"), "")
	p.want(p.exec(c, guarded+"INSERT INTO may_guard_@ DEFAULT VALUES"), "cannot insert")
	p.own("CREATE TABLE secret@ (n int); DROP VIEW reads@")
	p.want(p.exec(c, p.call("secret@", 2)), "may not guard")
	p.own("DROP VIEW may_guard_@")

	guarded = p.call("@", 3) + ";"
	p.own("GRANT UPDATE ON fencepost.watermarks TO reader")
	defer p.own("REVOKE UPDATE ON fencepost.watermarks FROM reader")
	p.want(p.exec(c, guarded+"SELECT pay@()"), "")
	p.wantSum(4)
}

func defaultPrivileges(t *testing.T, s store) {
	s.client("CREATE DATABASE defaults OWNER keeper", "")
	p := s.shop(t, "defaults")
	p.own(`ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO reader, PUBLIC; ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO reader;
		ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC`)
	if out, err := p.pipe("keeper", p.database, p.dialect.Script(must(p.dialect.Schema()))); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	p.protect("@", "")
	for _, statement := range []string{p.call("@", 99), "DELETE FROM fencepost.watermarks", "DELETE FROM fencepost.sessions",
		"DELETE FROM fencepost.tables", "DELETE FROM fencepost.inherited", "SELECT nextval('fencepost.replaced')"} {
		p.want(p.exec(p.connect("reader"), statement), "permission denied")
	}
	p.begin(p.call("@", 1), addToFirst, "COMMIT")
	p.wantSum(1)
}

func detached(p *shop) {
	p.create("ev@", "(n int) PARTITION BY LIST (n)")
	p.create("ev@_1", "PARTITION OF ev@ FOR VALUES IN (1)")
	p.protect("ev@", "")
	p.want(p.do("ev@_1", 20), "")
	p.own("ALTER TABLE ev@ DETACH PARTITION ev@_1")
	p.protect("ev@_1", "")
	p.want(p.do("ev@_1", 19), "stale")
	p.want(p.do("ev@_1", 30, "INSERT INTO ev@_1 VALUES (1)"), "")
	p.want(p.do("ev@", 20), "")

	p.own(`DROP TRIGGER fencepost_guarded ON ev@_1; DROP TRIGGER fencepost_guarded_row ON ev@_1;
		ALTER TABLE ev@ ATTACH PARTITION ev@_1 FOR VALUES IN (1)`)
	p.protect("ev@", "")
	p.want(p.do("ev@", 29), "stale")
	p.want(p.do("ev@_1", 30, "INSERT INTO ev@ VALUES (1)"), "")
}
