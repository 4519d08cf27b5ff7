//go:build !only

package databases

import (
	"database/sql"
	"slices"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

// What happens to a database after its set-up, as docs/guide/database-life.md describes it.
func TestLife(t *testing.T) {
	cases := []rule{
		{"only a maintainer writes without the guard", servers, "patient", maintainerWrites},
		{"status", servers, "patient", statusOfTables},
		{"unprotect", servers, "patient", unprotectKeepsWatermarks},
		{"unprotect and change the column", servers, "patient", unprotectForgetsNoRows},
		{"a renamed table", servers, "patient", renamedTable},
		{"a renamed column", servers, "patient", renamedColumn},

		{"maintainers are direct members", postgres, "patient", directMembers},
		{"a statement that changes no row", postgres, "patient", changesNoRow},
		{"the triggers lock no row", postgres, "patient", triggersLockNoRow},
		{"a detached partition", postgres, "patient", detachedStaysProtected},
		{"unprotect partitions", postgres, "patient", unprotectPartitions},
		{"a column renamed without a set-up", postgres, "patient", columnIsFollowed},
		{"a second name's watermark", postgres, "patient", secondNameHasWatermark},
		{"a table replaced twice", postgres, "patient", replacedTwice},
		{"two protected tables swapped", postgres, "patient", bothSwapped},
		{"an archived table", postgres, "patient", archived},
		{"a restored transaction number", postgres, "patient", restoredTransaction},
		{"a repeated set-up waits for no holder", postgres, "patient", setUpBesideHolder},
		{"a repeated set-up keeps ENABLE ALWAYS", postgres, "patient", keepsEnableAlways},
		{"a cancelled successor", postgres, "patient", cancelledSuccessor},
		{"a successor that is always cancelled", postgres, "hasty", alwaysCancelled},
		{"a successor with short timeouts", postgres, "patient", shortTimeouts},
		{"a guard in a savepoint", postgres, "patient", guardRolledBack},
	}
	for _, d := range all {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := newStore(t, d)
			for _, c := range cases {
				if slices.Contains(c.dialects, d) {
					t.Run(c.name, func(t *testing.T) { c.check(s.shop(t, c.database)) })
				}
			}
			t.Run("remove", func(t *testing.T) { removeKeepsData(s.emptyDatabase(t, "removed")) })
			if d == guard.Postgres {
				t.Run("remove spares the user's objects", func(t *testing.T) { removeSpares(s.emptyDatabase(t, "spared")) })
				t.Run("set-ups at once", func(t *testing.T) { setUpsAtOnce(s.emptyDatabase(t, "at_once")) })
				t.Run("a repeated set-up keeps a REVOKE", func(t *testing.T) { keepsRevoke(s.emptyDatabase(t, "revoked")) })
			}
			if s.isMySQL() {
				innodbCalls(t, s)
				innodbSetUps(t, s)
			}
		})
	}
}

func maintainerWrites(p *shop) {
	p.create("by@", "(tenant int, n int)")
	p.protect("@", "")
	p.protect("by@", "tenant")
	p.want(p.do("@", 20), "")
	name, revoke := p.addMaintainer()
	c := must(p.connect(name).Conn(p.ctx))
	defer c.Close()

	p.want(p.exec(c, addToFirst, "INSERT INTO by@ VALUES (7, 0), (NULL, 0)", "UPDATE by@ SET tenant = 8", "DELETE FROM by@", "TRUNCATE by@"), "")

	p.wantStatus("@ @ - on payroll 20", "by@ by@ tenant on - -")
	for _, user := range []string{p.level, "keeper", p.superuser()} {
		p.want(p.exec(p.connect(user), addToFirst), "token_required")
	}
	p.want(p.exec(c, "BEGIN", p.call("@", 19)), "stale_token")
	p.want(p.exec(c, "ROLLBACK"), "")
	revoke()
	p.want(p.exec(c, addToFirst), "token_required")
	p.wantSum(1)
}

// The role's creator is a member since PostgreSQL 16, and a role may have the migrator's privileges.
func directMembers(p *shop) {
	p.protect("@", "")
	p.client(p.sql(`DROP ROLE IF EXISTS fencepost_maintenance; CREATE ROLE creator@ LOGIN CREATEROLE IN ROLE writers; SET ROLE creator@;
		CREATE ROLE fencepost_maintenance; CREATE ROLE "Mi grator@" LOGIN IN ROLE fencepost_maintenance; RESET ROLE;
		GRANT writers TO "Mi grator@"; CREATE ROLE boss@ LOGIN IN ROLE "Mi grator@"`), "")
	p.want(p.exec(p.connect(p.sql("creator@")), addToFirst), "token_required")
	p.want(p.exec(p.connect(p.sql("boss@")), `SET ROLE "Mi grator@";`+addToFirst), "token_required")
	p.want(p.exec(p.connect(p.sql("Mi%20grator@")), "SET ROLE writers;"+addToFirst), "")
}

func statusOfTables(p *shop) {
	p.create("by@", "(tenant int)")
	p.protect("@", "")
	p.protect("by@", "tenant")
	p.wantStatus("@ @ - on - -", "by@ by@ tenant on - -")
	for resource, token := range map[string]uint64{"@": 5, "by@/1": 6, "by@/2": 7, "mail@": 8} {
		p.want(p.do(resource, token), "")
	}
	others := []string{"by@/1 by@ tenant on payroll 6", "by@/2 by@ tenant on payroll 7", "mail@ - - off payroll 8"}
	p.wantStatus(append(others, "@ @ - on payroll 5")...)

	damages := []string{"DROP TABLE @; CREATE TABLE @ (n int)", "DROP TRIGGER @_guarded_update"}
	if p.dialect == guard.Postgres {
		damages = append(damages[:1], "DROP TRIGGER fencepost_guarded ON @", "ALTER TABLE @ DISABLE TRIGGER fencepost_guarded_row", "CREATE TABLE child@ () INHERITS (@)")
	}
	for _, damage := range damages {
		p.own(damage)
		p.wantStatus(append(others, "@ @ - broken payroll 5")...)
		p.protect("@", "")
		p.wantStatus(append(others, "@ @ - on payroll 5")...)
	}
}

func unprotectKeepsWatermarks(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 20), "")
	p.setUp(must(p.dialect.Unprotect(p.table)))
	p.setUp(must(p.dialect.Unprotect(p.table)))

	p.want(p.exec(p.db.SQL, addToFirst), "")
	p.want(p.do("@", 19), "stale")
	p.wantStatus("@ @ - off payroll 20")
	p.wantFailure(must(p.dialect.Unprotect("mistyped")), "mistyped")

	p.protect("@", "")
	p.want(p.exec(p.db.SQL, addToFirst), "token_required")
	p.want(p.do("@", 19), "stale")
	p.want(p.do("@", 20, addToFirst), "")
}

func unprotectForgetsNoRows(p *shop) {
	p.protect("@", "tenant")
	p.want(p.do("@/1", 20), "")
	p.setUp(must(p.dialect.Unprotect(p.table)))

	p.wantNoProtection("@", "", "watermarks")
	p.wantNoProtection("@", "n", "watermarks")

	p.own("DELETE FROM " + p.guardTable("watermarks") + " WHERE resource = '@/1'")
	p.protect("@", "")
	p.want(p.do("@", 21, addToFirst), "")
}

// The job still uses the old name, or has changed to one of the new ones.
func renamedTable(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 20), "")
	p.own("ALTER TABLE @ RENAME TO second@")
	p.protect("second@", "")
	p.own("ALTER TABLE second@ RENAME TO third@")
	p.protect("third@", "")

	owner := guard.DB{SQL: p.connect("keeper"), Dialect: p.dialect} // MySQL's grants stay with the old name
	for i, name := range []string{"@", "second@", "third@", "@"} {
		token := uint64(21 + i)
		p.want(owner.Fence(p.ctx, p.sql(name), payroll(token-2)), "stale")
		p.want(owner.Do(p.ctx, p.sql(name), payroll(token), func(tx *sql.Tx) error { return p.exec(tx, "UPDATE third@ SET n = n + 1") }), "")
	}
	p.want(p.exec(owner.SQL, "DELETE FROM third@"), "token_required")
	p.wantStatus("@ third@ - on payroll 24")
}

func renamedColumn(p *shop) {
	p.protect("@", "tenant")
	p.want(p.do("@/1", 20), "")
	p.own("ALTER TABLE @ RENAME COLUMN tenant TO customer")
	p.protect("@", "customer")

	p.want(p.do("@/1", 19), "stale")
	p.want(p.do("@/1", 20, "UPDATE @ SET n = 1 WHERE customer = 1"), "")
	p.want(p.do("@/1", 20, "UPDATE @ SET n = 1 WHERE customer = 2"), "token_required")
	p.wantStatus("@/1 @ customer on payroll 20")
}

func removeKeepsData(p *shop) {
	d := p.dialect
	p.wantFailure(must(d.Remove()), "")
	p.setUp(must(d.Schema()) + must(outbox.Schema(d)))
	p.db.SQL = p.connect("keeper")
	p.protect("@", "")
	box := outbox.Outbox{DB: p.db}
	p.want(p.db.Do(p.ctx, p.table, payroll(20), func(tx *sql.Tx) error { return box.Add(p.ctx, tx, p.table, payroll(20), []byte("body")) }), "")
	name := "@"
	if d != guard.SQLite {
		p.own("ALTER TABLE @ RENAME TO renamed@")
		name = "renamed@"
	}

	p.setUp(p.removal("@", name))
	p.setUp(must(d.Remove()))

	p.wantNoCode()
	p.want(p.exec(p.db.SQL, "UPDATE "+name+" SET n = 1"), "")
	if p.do("@", 20) == nil {
		p.t.Error("the guard can still be called")
	}
	p.setUp(must(d.Schema()))
	p.protect(name, "")
	p.want(p.do("@", 19), "stale")
	p.want(p.do(name, 19), "stale")
	p.want(p.do("@", 20, "UPDATE "+name+" SET n = 2"), "")
	if n := p.number(p.db.SQL, "SELECT count(*) FROM fencepost_outbox"); n != 1 {
		p.t.Errorf("the outbox has %d rows, want 1", n)
	}
	if d == guard.SQLite {
		p.wantStatus("@ - - off payroll 20")
	}
}

func removeSpares(p *shop) {
	p.setUp(must(p.dialect.Schema()))
	p.protect("@", "")
	p.own(`CREATE FUNCTION fencepost.mine() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''my trigger''; END';
		CREATE TRIGGER mine BEFORE DELETE ON @ EXECUTE FUNCTION fencepost.mine(); CREATE VIEW my_status AS SELECT * FROM fencepost.status`)

	p.wantFailure(must(p.dialect.Remove()), "my_status")
	p.want(p.exec(p.db.SQL, addToFirst), "token_required")

	p.own("DROP VIEW my_status")
	p.setUp(must(p.dialect.Remove()))
	p.want(p.exec(p.db.SQL, addToFirst, "DELETE FROM @"), "my trigger")
	p.wantSum(1)
}

func unprotectPartitions(p *shop) {
	p.create("ev@", "(n int) PARTITION BY LIST (n)")
	p.create("ev@_1", "PARTITION OF ev@ DEFAULT")
	p.protect("ev@", "")
	p.want(p.do("ev@", 20), "")
	p.wantFailure(must(p.dialect.Unprotect(p.sql("ev@_1"))), "is a part of")

	p.setUp(must(p.dialect.Unprotect(p.sql("ev@"))))
	p.protect("@", "") // which tidies up the list of tables

	p.want(p.exec(p.db.SQL, "INSERT INTO ev@_1 VALUES (1)", "TRUNCATE ev@_1", "TRUNCATE ev@"), "")
	p.want(p.do("ev@_1", 19), "stale")
}
