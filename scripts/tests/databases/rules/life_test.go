package rules

import (
	"database/sql"
	"slices"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// What happens to a database after its set-up, as docs/guide/database-life.md describes it.
func TestLife(t *testing.T) {
	cases := []rule{
		{"only a maintainer writes without the guard", dbserver.Servers, "patient", maintainerWrites},
		{"status", dbserver.Servers, "patient", statusOfTables},
		{"unprotect", dbserver.Servers, "patient", unprotectKeepsWatermarks},
		{"unprotect and change the column", dbserver.Servers, "patient", unprotectForgetsNoRows},
		{"a renamed table", dbserver.Servers, "patient", renamedTable},
		{"a renamed column", dbserver.Servers, "patient", renamedColumn},

		{"maintainers are direct members", dbserver.Postgres, "patient", directMembers},
		{"a statement that changes no row", dbserver.Postgres, "patient", changesNoRow},
		{"the triggers lock no row", dbserver.Postgres, "patient", triggersLockNoRow},
		{"a detached partition", dbserver.Postgres, "patient", detachedStaysProtected},
		{"unprotect partitions", dbserver.Postgres, "patient", unprotectPartitions},
		{"a column renamed without a set-up", dbserver.Postgres, "patient", columnIsFollowed},
		{"a second name's watermark", dbserver.Postgres, "patient", secondNameHasWatermark},
		{"a table replaced twice", dbserver.Postgres, "patient", replacedTwice},
		{"two protected tables swapped", dbserver.Postgres, "patient", bothSwapped},
		{"an archived table", dbserver.Postgres, "patient", archived},
		{"a restored transaction number", dbserver.Postgres, "patient", restoredTransaction},
		{"a repeated set-up waits for no holder", dbserver.Postgres, "patient", setUpBesideHolder},
		{"a repeated set-up keeps ENABLE ALWAYS", dbserver.Postgres, "patient", keepsEnableAlways},
		{"a cancelled successor", dbserver.Postgres, "patient", cancelledSuccessor},
		{"a successor that is always cancelled", dbserver.Postgres, "hasty", alwaysCancelled},
		{"a successor with short timeouts", dbserver.Postgres, "patient", shortTimeouts},
		{"a guard in a savepoint", dbserver.Postgres, "patient", guardRolledBack},
		{"a sweep spares a new session", dbserver.Postgres, "patient", sweepSparesNewSessions},
		{"a stale token in the role of a replica", dbserver.Postgres, "patient", staleReplica},
		{"protecting a table that can't be altered", dbserver.Postgres, "patient", protectWithoutAltering},
		{"by column reads no other column", dbserver.Postgres, "patient", readsOnlyItsColumn},
		{"a column's type changes", dbserver.Postgres, "patient", columnChangesType},
		{"an exempt login looks up no session", dbserver.Postgres, "patient", exemptLooksUpNoSession},
	}
	for _, d := range dbserver.All {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := shop.NewStore(t, d)
			for _, c := range cases {
				if slices.Contains(c.dialects, d) {
					t.Run(c.name, func(t *testing.T) { c.check(s.Shop(t, c.database)) })
				}
			}
			t.Run("remove", func(t *testing.T) { removeKeepsData(s.EmptyDatabase(t, "removed")) })
			if d == guard.Postgres {
				t.Run("remove spares the user's objects", func(t *testing.T) { removeSpares(s.EmptyDatabase(t, "spared")) })
				t.Run("set-ups at once", func(t *testing.T) { setUpsAtOnce(s.EmptyDatabase(t, "at_once")) })
				t.Run("a repeated set-up keeps a REVOKE", func(t *testing.T) { keepsRevoke(s.EmptyDatabase(t, "revoked")) })
			}
			if s.IsMySQL() {
				innodbCalls(t, s)
				innodbSetUps(t, s)
			}
		})
	}
}

func maintainerWrites(p *shop.Shop) {
	p.Create("by@", "(tenant int, n int)")
	p.Protect("@", "")
	p.Protect("by@", "tenant")
	p.Want(p.Do("@", 20), "")
	name, revoke := p.AddMaintainer()
	c := must.Get(p.Connect(name).Conn(p.Ctx))
	defer c.Close()

	p.Want(p.Exec(c, shop.AddToFirst, "INSERT INTO by@ VALUES (7, 0), (NULL, 0)", "UPDATE by@ SET tenant = 8", "DELETE FROM by@", "TRUNCATE by@"), "")

	p.WantStatus("@ @ - on payroll 20", "by@ by@ tenant on - -")
	for _, user := range []string{p.Level, "keeper", p.Superuser()} {
		p.Want(p.Exec(p.Connect(user), shop.AddToFirst), "token_required")
	}
	p.Want(p.Exec(c, "BEGIN", p.Call("@", 19)), "stale_token")
	p.Want(p.Exec(c, "ROLLBACK"), "")
	revoke()
	p.Want(p.Exec(c, shop.AddToFirst), "token_required")
	p.WantSum(1)
}

// The role's creator is a member since PostgreSQL 16, and a role may have the migrator's privileges.
func directMembers(p *shop.Shop) {
	p.Protect("@", "")
	p.Client(p.SQL(`DROP ROLE IF EXISTS fencepost_maintenance; CREATE ROLE creator@ LOGIN CREATEROLE IN ROLE writers; SET ROLE creator@;
		CREATE ROLE fencepost_maintenance; CREATE ROLE "Mi grator@" LOGIN IN ROLE fencepost_maintenance; RESET ROLE;
		GRANT writers TO "Mi grator@"; CREATE ROLE boss@ LOGIN IN ROLE "Mi grator@"`), "")
	p.Want(p.Exec(p.Connect(p.SQL("creator@")), shop.AddToFirst), "token_required")
	p.Want(p.Exec(p.Connect(p.SQL("boss@")), `SET ROLE "Mi grator@";`+shop.AddToFirst), "token_required")
	p.Want(p.Exec(p.Connect(p.SQL("Mi%20grator@")), "SET ROLE writers;"+shop.AddToFirst), "")
}

func statusOfTables(p *shop.Shop) {
	p.Create("by@", "(tenant int)")
	p.Protect("@", "")
	p.Protect("by@", "tenant")
	p.WantStatus("@ @ - on - -", "by@ by@ tenant on - -")
	for resource, token := range map[string]uint64{"@": 5, "by@/1": 6, "by@/2": 7, "mail@": 8} {
		p.Want(p.Do(resource, token), "")
	}
	others := []string{"by@/1 by@ tenant on payroll 6", "by@/2 by@ tenant on payroll 7", "mail@ - - off payroll 8"}
	p.WantStatus(append(others, "@ @ - on payroll 5")...)

	damages := []string{"DROP TABLE @; CREATE TABLE @ (n int)", "DROP TRIGGER @_guarded_update"}
	if p.Dialect == guard.Postgres {
		damages = append(damages[:1], "DROP TRIGGER fencepost_guarded ON @", "ALTER TABLE @ DISABLE TRIGGER fencepost_guarded_row", "CREATE TABLE child@ () INHERITS (@)")
	}
	for _, damage := range damages {
		p.Own(damage)
		p.WantStatus(append(others, "@ @ - broken payroll 5")...)
		p.Protect("@", "")
		p.WantStatus(append(others, "@ @ - on payroll 5")...)
	}
}

func unprotectKeepsWatermarks(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 20), "")
	p.SetUp(must.Get(p.Dialect.Unprotect(p.Table)))
	p.SetUp(must.Get(p.Dialect.Unprotect(p.Table)))

	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "")
	p.Want(p.Do("@", 19), "stale")
	p.WantStatus("@ @ - off payroll 20")
	p.WantFailure(must.Get(p.Dialect.Unprotect("mistyped")), "mistyped")

	p.Protect("@", "")
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "token_required")
	p.Want(p.Do("@", 19), "stale")
	p.Want(p.Do("@", 20, shop.AddToFirst), "")
}

func unprotectForgetsNoRows(p *shop.Shop) {
	p.Protect("@", "tenant")
	p.Want(p.Do("@/1", 20), "")
	p.SetUp(must.Get(p.Dialect.Unprotect(p.Table)))

	wantNoProtection(p, "@", "", "watermarks")
	wantNoProtection(p, "@", "n", "watermarks")

	p.Own("DELETE FROM " + p.GuardTable("watermarks") + " WHERE resource = '@/1'")
	p.Protect("@", "")
	p.Want(p.Do("@", 21, shop.AddToFirst), "")
}

// The job still uses the old name, or has changed to one of the new ones.
func renamedTable(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 20), "")
	p.Own("ALTER TABLE @ RENAME TO second@")
	p.Protect("second@", "")
	p.Own("ALTER TABLE second@ RENAME TO third@")
	p.Protect("third@", "")

	owner := guard.DB{SQL: p.Connect("keeper"), Dialect: p.Dialect} // MySQL's grants stay with the old name
	for i, name := range []string{"@", "second@", "third@", "@"} {
		token := uint64(21 + i)
		p.Want(owner.Fence(p.Ctx, p.SQL(name), shop.Payroll(token-2)), "stale")
		p.Want(owner.Do(p.Ctx, p.SQL(name), shop.Payroll(token), func(tx *sql.Tx) error { return p.Exec(tx, "UPDATE third@ SET n = n + 1") }), "")
	}
	p.Want(p.Exec(owner.SQL, "DELETE FROM third@"), "token_required")
	p.WantStatus("@ third@ - on payroll 24")
}

func renamedColumn(p *shop.Shop) {
	p.Protect("@", "tenant")
	p.Want(p.Do("@/1", 20), "")
	p.Own("ALTER TABLE @ RENAME COLUMN tenant TO customer")
	p.Protect("@", "customer")

	p.Want(p.Do("@/1", 19), "stale")
	p.Want(p.Do("@/1", 20, "UPDATE @ SET n = 1 WHERE customer = 1"), "")
	p.Want(p.Do("@/1", 20, "UPDATE @ SET n = 1 WHERE customer = 2"), "token_required")
	p.WantStatus("@/1 @ customer on payroll 20")
}

func removeKeepsData(p *shop.Shop) {
	d := p.Dialect
	p.WantFailure(must.Get(d.Remove()), "")
	p.SetUp(must.Get(d.Schema()) + must.Get(outbox.Schema(d)))
	p.DB.SQL = p.Connect("keeper")
	p.Protect("@", "")
	box := outbox.Outbox{DB: p.DB}
	p.Want(p.DB.Do(p.Ctx, p.Table, shop.Payroll(20), func(tx *sql.Tx) error { return box.Add(p.Ctx, tx, p.Table, shop.Payroll(20), []byte("body")) }), "")
	name := "@"
	if d != guard.SQLite {
		p.Own("ALTER TABLE @ RENAME TO renamed@")
		name = "renamed@"
	}

	p.SetUp(p.Removal("@", name))
	p.SetUp(must.Get(d.Remove()))

	p.WantNoCode()
	p.Want(p.Exec(p.DB.SQL, "UPDATE "+name+" SET n = 1"), "")
	if p.Do("@", 20) == nil {
		p.T.Error("the guard can still be called")
	}
	p.SetUp(must.Get(d.Schema()))
	p.Protect(name, "")
	p.Want(p.Do("@", 19), "stale")
	p.Want(p.Do(name, 19), "stale")
	p.Want(p.Do("@", 20, "UPDATE "+name+" SET n = 2"), "")
	if n := p.Number(p.DB.SQL, "SELECT count(*) FROM fencepost_outbox"); n != 1 {
		p.T.Errorf("the outbox has %d rows, want 1", n)
	}
	if d == guard.SQLite {
		p.WantStatus("@ - - off payroll 20")
	}
}

func removeSpares(p *shop.Shop) {
	p.SetUp(must.Get(p.Dialect.Schema()))
	p.Protect("@", "")
	p.Own(`CREATE FUNCTION fencepost.mine() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''my trigger''; END';
		CREATE TRIGGER mine BEFORE DELETE ON @ EXECUTE FUNCTION fencepost.mine(); CREATE VIEW my_status AS SELECT * FROM fencepost.status`)

	p.WantFailure(must.Get(p.Dialect.Remove()), "my_status")
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "token_required")

	p.Own("DROP VIEW my_status")
	p.SetUp(must.Get(p.Dialect.Remove()))
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst, "DELETE FROM @"), "my trigger")
	p.WantSum(1)
}

func unprotectPartitions(p *shop.Shop) {
	p.Create("ev@", "(n int) PARTITION BY LIST (n)")
	p.Create("ev@_1", "PARTITION OF ev@ DEFAULT")
	p.Protect("ev@", "")
	p.Want(p.Do("ev@", 20), "")
	p.WantFailure(must.Get(p.Dialect.Unprotect(p.SQL("ev@_1"))), "is a part of")

	p.SetUp(must.Get(p.Dialect.Unprotect(p.SQL("ev@"))))
	p.Protect("@", "") // which tidies up the list of tables

	p.Want(p.Exec(p.DB.SQL, "INSERT INTO ev@_1 VALUES (1)", "TRUNCATE ev@_1", "TRUNCATE ev@"), "")
	p.Want(p.Do("ev@_1", 19), "stale")
}
