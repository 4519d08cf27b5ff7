//go:build !only

package databases

import (
	"errors"
	"fmt"

	"fencepost/guard"
)

// Cases of TestLife in which PostgreSQL's tables change, or the set-up is repeated.

// Django deletes a parent's children with a statement of its own, and a foreign key does so in a trigger.
func changesNoRow(p *shop) {
	p.own("INSERT INTO @ VALUES (3, 0), (4, 0)")
	p.create("child@", "(tenant int REFERENCES @ ON DELETE CASCADE ON UPDATE CASCADE)")
	p.create("nulled@", "(tenant int REFERENCES @ ON DELETE SET NULL)")
	p.create("ev@", "(tenant int) PARTITION BY LIST (tenant)")
	p.create("ev@_1", "PARTITION OF ev@ (FOREIGN KEY (tenant) REFERENCES @ ON DELETE CASCADE) DEFAULT")
	p.own("INSERT INTO child@ VALUES (1); INSERT INTO nulled@ VALUES (2); INSERT INTO ev@ VALUES (3)")
	for _, table := range []string{"child@", "nulled@", "ev@"} {
		p.protect(table, "")
	}

	p.want(p.exec(p.db.SQL, "DELETE FROM child@ WHERE tenant = 4", "UPDATE @ SET tenant = 5 WHERE tenant = 4", "DELETE FROM @ WHERE tenant = 5"), "")

	for tenant := 1; tenant <= 3; tenant++ {
		p.want(p.exec(p.db.SQL, fmt.Sprint("DELETE FROM @ WHERE tenant = ", tenant)), "token_required")
	}
	p.want(p.do("child@", 1, "DELETE FROM @ WHERE tenant = 1"), "")
}

func detachedStaysProtected(p *shop) {
	p.create("ev@", "(n int) PARTITION BY LIST (n)")
	p.create("part@", "PARTITION OF ev@ DEFAULT")
	p.protect("ev@", "")
	p.own("ALTER TABLE ev@ DETACH PARTITION part@")
	p.want(p.exec(p.db.SQL, "INSERT INTO part@ VALUES (1)"), "token_required")
}

func columnIsFollowed(p *shop) {
	const write = "UPDATE @ SET n = 1 WHERE customer = "
	p.protect("@", "tenant")
	p.own("ALTER TABLE @ RENAME COLUMN tenant TO customer")
	p.want(p.do("@/1", 20, write+"1"), "")
	p.want(p.do("@/1", 20, write+"2"), "token_required")
	p.wantNoProtection("@", "n", "already protected by column customer")

	// A migration may also replace the column.
	p.own("ALTER TABLE @ DROP COLUMN customer, ADD COLUMN customer int DEFAULT 1")
	p.want(p.do("@/1", 20, write+"1"), "no longer has")
	p.wantStatus("@/1 @ tenant broken payroll 20")
	p.protect("@", "customer")
	p.want(p.do("@/1", 19), "stale")
	p.want(p.do("@/1", 20, write+"1"), "")
}

// The job changes to the new name before the table does.
func secondNameHasWatermark(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 20), "")
	c := p.begin(p.call("renamed@", 30), "COMMIT")
	p.own("ALTER TABLE @ RENAME TO renamed@")
	p.protect("renamed@", "")

	p.want(p.do("@", 29), "stale")
	p.want(p.exec(c, "BEGIN", p.call("renamed@", 30), "DELETE FROM renamed@", "COMMIT"), "")
}

// An old token is refused also between the swap and the next set-up.
func replacedTwice(p *shop) {
	p.own("CREATE SCHEMA west@; GRANT USAGE ON SCHEMA west@ TO PUBLIC")
	for _, schema := range []string{"public", "west@"} {
		table := schema + ".in_" + schema
		write := func(token uint64) error {
			c := p.begin("SET LOCAL search_path = " + schema + ", public")
			return errors.Join(p.exec(c, p.call("in_"+schema, token), "INSERT INTO "+table+" VALUES (1)"), p.exec(c, "COMMIT"))
		}
		p.create(table, "(n int)")
		p.protect(table, "")
		for round := range uint64(3) {
			token := 10 * (round + 1)
			p.want(write(token), "")
			p.own(fmt.Sprintf("ALTER TABLE %s RENAME TO old%d@", table, round))
			p.create(table, "(n int)")
			p.want(write(token-1), "stale")
			p.protect(table, "")
			p.want(write(token-1), "stale")
			p.want(p.exec(p.db.SQL, "INSERT INTO "+table+" VALUES (1)"), "token_required")
		}
	}
}

// Each name keeps its lease and its watermark.
func bothSwapped(p *shop) {
	p.create("staging@", "(LIKE @); INSERT INTO staging@ VALUES (1, 0)")
	p.protect("@", "")
	p.protect("staging@", "")
	load := func(token int, write string) error {
		return p.exec(p.connect(p.level), fmt.Sprintf("SELECT fencepost_guard('staging@', 'load', %d); %s", token, write))
	}
	p.want(errors.Join(p.do("@", 20), load(5, "")), "")
	p.own("ALTER TABLE @ RENAME TO spare@; ALTER TABLE staging@ RENAME TO @; ALTER TABLE spare@ RENAME TO staging@")
	check := func() {
		p.want(p.do("@", 19), "stale")
		p.want(p.exec(p.connect(p.level), p.call("@", 20)+";"+addToFirst), "")
		p.want(load(4, ""), "stale")
		p.want(load(5, "DELETE FROM staging@"), "")
	}

	check()
	p.wantStatus("@ @ - broken payroll 20", "staging@ staging@ - broken load 5")
	p.protect("@", "")
	p.protect("staging@", "")
	check()
	p.wantStatus("@ @ - on payroll 20", "staging@ staging@ - on load 5")
	p.want(load(5, addToFirst), "token_required")
}

// A new table takes the name. The old one becomes a resource of its own, whichever is protected first.
func archived(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 20), "")
	for archive, order := range map[string][]string{"a@": {"a@", "@"}, "b@": {"@", "b@"}} {
		p.own("ALTER TABLE @ RENAME TO " + archive)
		p.create("@", "(tenant int, n int); INSERT INTO @ VALUES (1, 0)")
		p.protect(order[0], "")
		p.protect(order[1], "")
	}
	p.wantStatus("@ @ - on payroll 20", "a@ a@ - on payroll 20", "b@ b@ - on payroll 20")
	p.want(p.do("a@", 20, addToFirst), "token_required")
}

// A dump has the numbers of another server's transactions, which this one will reach some day.
func restoredTransaction(p *shop) {
	p.protect("@", "")
	owner := p.connect("keeper")
	restore := must(owner.BeginTx(p.ctx, nil))
	p.want(p.exec(restore, "SELECT txid_current()"), "")
	c := p.begin()
	number := p.number(c, "SELECT txid_current()")
	p.want(p.exec(restore, fmt.Sprintf("INSERT INTO fencepost.watermarks VALUES ('@', 'payroll', 20, %d)", number)), "")
	p.want(restore.Commit(), "")
	p.want(p.exec(c, addToFirst), "token_required")
	p.want(p.exec(c, "ROLLBACK"), "")
}

// A set-up that waited for a paused holder would keep the successor waiting, too.
func setUpBesideHolder(p *shop) {
	p.create("by@", "(tenant int) PARTITION BY LIST (tenant)")
	p.create("by@_1", "PARTITION OF by@ DEFAULT")
	text := must(p.dialect.Schema()) + must(p.dialect.Protect(p.table)) + must(p.dialect.ProtectBy(p.sql("by@"), "tenant"))
	p.setUp(text)
	holder := p.begin(p.call("@", 1), p.call("by@/1", 1), addToFirst, "INSERT INTO by@ VALUES (1)")

	p.setUp("SET LOCAL lock_timeout = '30s';" + text)

	p.want(p.exec(holder, addToFirst, "COMMIT"), "")
}

func keepsEnableAlways(p *shop) {
	p.protect("@", "")
	p.own("ALTER TABLE @ ENABLE ALWAYS TRIGGER fencepost_guarded_row")
	for _, column := range []string{"", "tenant"} {
		p.protect("@", column)
		p.want(p.exec(p.connect("postgres"), "SET session_replication_role = replica;"+addToFirst), "token_required")
	}
}

func setUpsAtOnce(p *shop) {
	script := p.dialect.Script(must(p.dialect.Schema()), must(p.dialect.Protect(p.table)))
	done := make(chan error)
	for range 4 {
		go func() {
			out, err := p.pipe("keeper", p.database, script)
			if err != nil {
				err = fmt.Errorf("%w: %s", err, out)
			}
			done <- err
		}()
	}
	p.want(errors.Join(<-done, <-done, <-done, <-done), "")
	p.want(p.exec(p.db.SQL, addToFirst), "token_required")
}

func keepsRevoke(p *shop) {
	p.setUp(must(guard.Postgres.Schema()))
	for privilege, use := range map[string]string{
		"USAGE ON SCHEMA fencepost":                    "SELECT fencepost.takeover_timeout()",
		"SELECT ON fencepost.watermarks":               "SELECT FROM fencepost.watermarks",
		"EXECUTE ON ALL FUNCTIONS IN SCHEMA fencepost": "SELECT fencepost.takeover_timeout()",
		"EXECUTE ON FUNCTION fencepost_guard":          p.call("@", 1),
	} {
		p.own("REVOKE " + privilege + " FROM PUBLIC")
		p.setUp(must(guard.Postgres.Schema()))
		p.want(p.exec(p.connect(p.level), use), "permission denied")
		p.own("GRANT " + privilege + " TO PUBLIC")
		p.want(p.exec(p.connect(p.level), use), "")
	}
}
