package rules

import (
	"fmt"

	"fencepost/scripts/tests/databases/internal/shop"
)

const firstToken = "SET fencepost.lease = payroll; SET fencepost.token = 1"

// beginSweeping begins a transaction whose id makes it sweep.
func beginSweeping(p *shop.Shop) shop.Session {
	c := p.Begin()
	for p.Number(c, "SELECT hashint8(txid_current()) % 16") != 0 { // until the shop's deadline
		p.Want(p.Exec(c, "ROLLBACK", "BEGIN"), "")
	}
	return c
}

func sweepSparesNewSessions(p *shop.Shop) {
	p.Create("log@", "(n int)")
	for _, table := range []string{"@", "log@"} {
		p.Protect(table, "")
		p.Want(p.Do(table, 1), "")
	}
	p.DB.Concurrent = true
	const log = "INSERT INTO log@ VALUES (1)"
	for _, guards := range [][2]string{{firstToken, firstToken}, {p.Call("@", 1), p.Call("log@", 1)}} {
		p.Own("INSERT INTO fencepost.sessions VALUES ('log@', 'payroll', 1, 2147483647, 0, NULL, 'ended', '{}')")
		a := beginSweeping(p)
		p.Want(p.Exec(a, guards[0], shop.AddToFirst, "TABLE pg_stat_activity"), "")
		b := p.Begin("SET lock_timeout = '20s'", guards[1], log, "COMMIT")
		p.Want(p.Exec(a, guards[1], log), "")

		p.Want(p.Exec(b, "BEGIN", guards[1], log, "COMMIT"), "")

		if p.Number(a, "SELECT count(*) FROM fencepost.sessions WHERE caller = 'ended'") != 0 {
			p.T.Fatal("nobody has swept")
		}
		p.Want(p.Exec(a, "COMMIT"), "")
	}
}

func staleReplica(p *shop.Shop) {
	p.Create("by@", "(tenant int, n int) PARTITION BY LIST (tenant)")
	p.Create("by@_1", "PARTITION OF by@ DEFAULT")
	p.Protect("@", "")
	p.Protect("by@", "tenant")
	var writes []string
	for _, table := range []string{"@", "by@", "by@_1"} {
		for _, write := range []string{"TRUNCATE %s", "INSERT INTO %s VALUES (1, 0)", "UPDATE %s SET n = 1", "DELETE FROM %s"} {
			writes = append(writes, fmt.Sprintf(write, table))
		}
	}
	const replica = "SET session_replication_role = replica"
	p.Want(p.Do("@", 1, p.Call("by@/1", 1)), "")
	p.Level = p.Superuser()
	old := p.Begin(replica, firstToken, "COMMIT")
	p.Want(p.Exec(old, writes...), "")

	p.Want(p.Do("@", 2, p.Call("by@/1", 2)), "")

	for _, write := range writes {
		p.Want(p.Exec(old, write), "LF001")
	}
	p.Want(p.Exec(p.Begin(replica, "COMMIT"), writes...), "")
}

// CREATE TRIGGER needs less than ALTER TABLE: the table may have deferred checks, or another owner.
func protectWithoutAltering(p *shop.Shop) {
	p.Create("seeded@", "(id int PRIMARY KEY, parent int REFERENCES seeded@ INITIALLY DEFERRED)")
	p.Own("DO $$ BEGIN INSERT INTO seeded@ VALUES (1, 1); PERFORM fencepost.protect('seeded@'); END $$")
	p.Want(p.Exec(p.Connect(p.Superuser()), "CREATE TABLE granted@ (id int)", "GRANT ALL ON granted@ TO PUBLIC"), "")
	p.Protect("granted@", "")

	for _, table := range []string{"seeded@", "granted@"} {
		p.Want(p.Exec(p.DB.SQL, "INSERT INTO "+table+" VALUES (2)"), "token_required")
	}
}

// The column's name is a keyword of PL/pgSQL.
func readsOnlyItsColumn(p *shop.Shop) {
	p.Create("by@", `(loop int, n int, doc json, large text); ALTER TABLE by@ ALTER large SET STORAGE EXTERNAL;
		INSERT INTO by@ VALUES (1, 0, '"\u0000"', repeat('x', 1000000))`)
	p.Protect("by@", "loop")
	const blocks = "SELECT pg_stat_get_xact_blocks_fetched(reltoastrelid) FROM pg_class WHERE relname = 'by@'"
	const update = "UPDATE by@ SET n = n + 1"

	c := p.Begin(p.Call("by@/1", 1), update)

	byTrigger := p.Number(c, blocks)
	p.Want(p.Exec(c, "SELECT md5(large) FROM by@"), "")
	if byQuery := p.Number(c, blocks); byTrigger != 0 || byQuery == 0 {
		p.T.Errorf("the trigger read %d blocks of the large value, and a query %d", byTrigger, byQuery)
	}
	p.Want(p.Exec(c, "COMMIT"), "")
	p.Own("ALTER TABLE by@ RENAME loop TO tenant")
	p.Want(p.Exec(c, "BEGIN", p.Call("by@/1", 1), update, "COMMIT"), "")
	p.Want(p.Exec(c, update), "token_required")
}

func columnChangesType(p *shop.Shop) {
	p.Protect("@", "tenant")
	c := p.Begin(p.Call("@/1", 1), shop.AddToFirst, "COMMIT")
	p.Own("ALTER TABLE @ ALTER tenant TYPE bigint")
	p.Want(p.Exec(c, "BEGIN", p.Call("@/1", 1), shop.AddToFirst), "")
	p.Want(p.Exec(c, shop.AddToSecond), "token_required")
	p.Want(p.Exec(c, "ROLLBACK"), "")
}

// A row costs one lookup: a holder's in fencepost.sessions, and an exempt login's among the roles.
func exemptLooksUpNoSession(p *shop.Shop) {
	p.Protect("@", "")
	login, revoke := p.AddMaintainer()
	const rows = 1000
	lookups := func(c shop.Session, table string) int {
		return p.Number(c, "SELECT sum(pg_stat_get_xact_numscans(indexrelid)) FROM pg_index WHERE indrelid = '"+table+"'::regclass") / rows
	}
	insert := fmt.Sprintf("INSERT INTO @ SELECT 10 + n, 0 FROM generate_series(1, %d) n", rows)
	p.Level = login
	for _, tt := range []struct {
		first string
		want  [2]int
	}{{"SELECT", [2]int{0, 1}}, {p.Call("@", 1), [2]int{1, 0}}} {
		c := p.Begin(tt.first, insert)
		if got := [2]int{lookups(c, "fencepost.sessions"), lookups(c, "pg_auth_members")}; got != tt.want {
			p.T.Errorf("after %s: a row took %v lookups of sessions and roles, want %v", tt.first, got, tt.want)
		}
		p.Want(p.Exec(c, "ROLLBACK"), "")
	}
	c := p.Begin(shop.AddToFirst, "COMMIT")
	revoke()
	p.Want(p.Exec(c, shop.AddToFirst), "token_required")
}
