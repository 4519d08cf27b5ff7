package rules

import (
	"errors"
	"fmt"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// Cases of TestLife in which PostgreSQL's tables change, or the set-up is repeated.

// Django deletes a parent's children with a statement of its own, and a foreign key does so in a trigger.
func changesNoRow(p *shop.Shop) {
	p.Own("INSERT INTO @ VALUES (3, 0), (4, 0)")
	p.Create("child@", "(tenant int REFERENCES @ ON DELETE CASCADE ON UPDATE CASCADE)")
	p.Create("nulled@", "(tenant int REFERENCES @ ON DELETE SET NULL)")
	p.Create("ev@", "(tenant int) PARTITION BY LIST (tenant)")
	p.Create("ev@_1", "PARTITION OF ev@ (FOREIGN KEY (tenant) REFERENCES @ ON DELETE CASCADE) DEFAULT")
	p.Own("INSERT INTO child@ VALUES (1); INSERT INTO nulled@ VALUES (2); INSERT INTO ev@ VALUES (3)")
	for _, table := range []string{"child@", "nulled@", "ev@"} {
		p.Protect(table, "")
	}

	p.Want(p.Exec(p.DB.SQL, "DELETE FROM child@ WHERE tenant = 4", "UPDATE @ SET tenant = 5 WHERE tenant = 4", "DELETE FROM @ WHERE tenant = 5"), "")

	for tenant := 1; tenant <= 3; tenant++ {
		p.Want(p.Exec(p.DB.SQL, fmt.Sprint("DELETE FROM @ WHERE tenant = ", tenant)), "token_required")
	}
	p.Want(p.Do("child@", 1, "DELETE FROM @ WHERE tenant = 1"), "")
}

func detachedStaysProtected(p *shop.Shop) {
	p.Create("ev@", "(n int) PARTITION BY LIST (n)")
	p.Create("part@", "PARTITION OF ev@ DEFAULT")
	p.Protect("ev@", "")
	p.Own("ALTER TABLE ev@ DETACH PARTITION part@")
	p.Want(p.Exec(p.DB.SQL, "INSERT INTO part@ VALUES (1)"), "token_required")
}

func columnIsFollowed(p *shop.Shop) {
	const write = "UPDATE @ SET n = 1 WHERE customer = "
	p.Protect("@", "tenant")
	p.Own("ALTER TABLE @ RENAME COLUMN tenant TO customer")
	p.Want(p.Do("@/1", 20, write+"1"), "")
	p.Want(p.Do("@/1", 20, write+"2"), "token_required")
	wantNoProtection(p, "@", "n", "already protected by column customer")

	// A migration may also replace the column.
	p.Own("ALTER TABLE @ DROP COLUMN customer, ADD COLUMN customer int DEFAULT 1")
	p.Want(p.Do("@/1", 20, write+"1"), "no longer has")
	p.WantStatus("@/1 @ tenant broken payroll 20")
	p.Protect("@", "customer")
	p.Want(p.Do("@/1", 19), "stale")
	p.Want(p.Do("@/1", 20, write+"1"), "")
}

// The job changes to the new name before the table does.
func secondNameHasWatermark(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 20), "")
	c := p.Begin(p.Call("renamed@", 30), "COMMIT")
	p.Own("ALTER TABLE @ RENAME TO renamed@")
	p.Protect("renamed@", "")

	p.Want(p.Do("@", 29), "stale")
	p.Want(p.Exec(c, "BEGIN", p.Call("renamed@", 30), "DELETE FROM renamed@", "COMMIT"), "")
}

// An old token is refused also between the swap and the next set-up.
func replacedTwice(p *shop.Shop) {
	p.Own("CREATE SCHEMA west@; GRANT USAGE ON SCHEMA west@ TO PUBLIC")
	for _, schema := range []string{"public", "west@"} {
		table := schema + ".in_" + schema
		write := func(token uint64) error {
			c := p.Begin("SET LOCAL search_path = " + schema + ", public")
			return errors.Join(p.Exec(c, p.Call("in_"+schema, token), "INSERT INTO "+table+" VALUES (1)"), p.Exec(c, "COMMIT"))
		}
		p.Create(table, "(n int)")
		p.Protect(table, "")
		for round := range uint64(3) {
			token := 10 * (round + 1)
			p.Want(write(token), "")
			p.Own(fmt.Sprintf("ALTER TABLE %s RENAME TO old%d@", table, round))
			p.Create(table, "(n int)")
			p.Want(write(token-1), "stale")
			p.Protect(table, "")
			p.Want(write(token-1), "stale")
			p.Want(p.Exec(p.DB.SQL, "INSERT INTO "+table+" VALUES (1)"), "token_required")
		}
	}
}

// Each name keeps its lease and its watermark.
func bothSwapped(p *shop.Shop) {
	p.Create("staging@", "(LIKE @); INSERT INTO staging@ VALUES (1, 0)")
	p.Protect("@", "")
	p.Protect("staging@", "")
	load := func(token int, write string) error {
		return p.Exec(p.Connect(p.Level), fmt.Sprintf("SELECT fencepost_guard('staging@', 'load', %d); %s", token, write))
	}
	p.Want(errors.Join(p.Do("@", 20), load(5, "")), "")
	p.Own("ALTER TABLE @ RENAME TO spare@; ALTER TABLE staging@ RENAME TO @; ALTER TABLE spare@ RENAME TO staging@")
	check := func() {
		p.Want(p.Do("@", 19), "stale")
		p.Want(p.Exec(p.Connect(p.Level), p.Call("@", 20)+";"+shop.AddToFirst), "")
		p.Want(load(4, ""), "stale")
		p.Want(load(5, "DELETE FROM staging@"), "")
	}

	check()
	p.WantStatus("@ @ - broken payroll 20", "staging@ staging@ - broken load 5")
	p.Protect("@", "")
	p.Protect("staging@", "")
	check()
	p.WantStatus("@ @ - on payroll 20", "staging@ staging@ - on load 5")
	p.Want(load(5, shop.AddToFirst), "token_required")
}

// A new table takes the name. The old one becomes a resource of its own, whichever is protected first.
func archived(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 20), "")
	for archive, order := range map[string][]string{"a@": {"a@", "@"}, "b@": {"@", "b@"}} {
		p.Own("ALTER TABLE @ RENAME TO " + archive)
		p.Create("@", "(tenant int, n int); INSERT INTO @ VALUES (1, 0)")
		p.Protect(order[0], "")
		p.Protect(order[1], "")
	}
	p.WantStatus("@ @ - on payroll 20", "a@ a@ - on payroll 20", "b@ b@ - on payroll 20")
	p.Want(p.Do("a@", 20, shop.AddToFirst), "token_required")
}

// A dump has the numbers of another server's transactions, which this one will reach some day.
func restoredTransaction(p *shop.Shop) {
	p.Protect("@", "")
	owner := p.Connect("keeper")
	restore := must.Get(owner.BeginTx(p.Ctx, nil))
	p.Want(p.Exec(restore, "SELECT txid_current()"), "")
	c := p.Begin()
	number := p.Number(c, "SELECT txid_current()")
	p.Want(p.Exec(restore, fmt.Sprintf("INSERT INTO fencepost.watermarks VALUES ('@', 'payroll', 20, %d)", number)), "")
	p.Want(restore.Commit(), "")
	p.Want(p.Exec(c, shop.AddToFirst), "token_required")
	p.Want(p.Exec(c, "ROLLBACK"), "")
}

// A set-up that waited for a paused holder would keep the successor waiting, too.
func setUpBesideHolder(p *shop.Shop) {
	p.Create("by@", "(tenant int) PARTITION BY LIST (tenant)")
	p.Create("by@_1", "PARTITION OF by@ DEFAULT")
	text := must.Get(p.Dialect.Schema()) + must.Get(p.Dialect.Protect(p.Table)) + must.Get(p.Dialect.ProtectBy(p.SQL("by@"), "tenant"))
	p.SetUp(text)
	holder := p.Begin(p.Call("@", 1), p.Call("by@/1", 1), shop.AddToFirst, "INSERT INTO by@ VALUES (1)")

	p.SetUp("SET LOCAL lock_timeout = '30s';" + text)

	p.Want(p.Exec(holder, shop.AddToFirst, "COMMIT"), "")
}

func keepsEnableAlways(p *shop.Shop) {
	p.Protect("@", "")
	p.Own("ALTER TABLE @ ENABLE ALWAYS TRIGGER fencepost_guarded_row")
	for _, column := range []string{"", "tenant"} {
		p.Protect("@", column)
		p.Want(p.Exec(p.Connect("postgres"), "SET session_replication_role = replica;"+shop.AddToFirst), "token_required")
	}
}

func setUpsAtOnce(p *shop.Shop) {
	script := p.Dialect.Script(must.Get(p.Dialect.Schema()), must.Get(p.Dialect.Protect(p.Table)))
	done := make(chan error)
	for range 4 {
		go func() {
			out, err := p.Pipe("keeper", p.Database, script)
			if err != nil {
				err = fmt.Errorf("%w: %s", err, out)
			}
			done <- err
		}()
	}
	p.Want(errors.Join(<-done, <-done, <-done, <-done), "")
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "token_required")
}

func keepsRevoke(p *shop.Shop) {
	p.SetUp(must.Get(guard.Postgres.Schema()))
	for privilege, use := range map[string]string{
		"USAGE ON SCHEMA fencepost":                    "SELECT fencepost.takeover_timeout()",
		"SELECT ON fencepost.watermarks":               "SELECT FROM fencepost.watermarks",
		"EXECUTE ON ALL FUNCTIONS IN SCHEMA fencepost": "SELECT fencepost.takeover_timeout()",
		"EXECUTE ON FUNCTION fencepost_guard":          p.Call("@", 1),
	} {
		p.Own("REVOKE " + privilege + " FROM PUBLIC")
		p.SetUp(must.Get(guard.Postgres.Schema()))
		p.Want(p.Exec(p.Connect(p.Level), use), "permission denied")
		p.Own("GRANT " + privilege + " TO PUBLIC")
		p.Want(p.Exec(p.Connect(p.Level), use), "")
	}
}
