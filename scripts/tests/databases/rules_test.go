package databases

import (
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/guard"
)

var (
	all      = guard.Dialects()
	servers  = []guard.Dialect{guard.Postgres, guard.MariaDB, guard.MySQL}
	postgres = []guard.Dialect{guard.Postgres}
	innodb   = []guard.Dialect{guard.MariaDB, guard.MySQL}
)

// A rule is a case of one of the five rules in docs/guide/databases.md. That page's table of
// limits says why a dialect is left out.
type rule struct {
	name     string
	dialects []guard.Dialect
	database string // of takeoverTimeouts
	check    func(*shop)
}

var rules = []rule{
	{"safe/older tokens and other leases are refused", all, "patient", refusals},
	{"safe/the successor sees the last commit", all, "patient", seesLastCommit},
	{"safe/the successor sees the last concurrent commit", all, "patient", concurrently(seesLastCommit)},
	{"safe/an old snapshot does not hide the fence", servers, "patient", oldSnapshot},
	{"safe/an old snapshot does not hide the fence from a concurrent one", servers, "patient", concurrently(oldSnapshot)},
	{"safe/a client that carries on writes nothing", servers, "patient", carriesOn},
	{"safe/a protected table needs the guard in each transaction", servers, "patient", needsGuard},
	{"safe/and in each concurrent one", servers, "patient", concurrently(needsGuard)},
	{"safe/a failed statement leaves nothing", innodb, "patient", failedStatement},
	{"safe/without foreign key checks", innodb, "patient", withoutChecks},
	{"safe/partitions", postgres, "patient", partitions},
	{"safe/one holder's transactions take turns", all, "patient", takeTurns},
	{"safe/and see each other", servers, "patient", seeEachOther},
	{"safe/eight connections count without a gap", all, "patient", countTogether},
	{"safe/concurrent transactions overlap", servers, "patient", concurrently(overlap)},

	{"live/idle", servers, "hasty", paused(idle)},
	{"live/in a slow statement", servers, "hasty", paused(slowStatement)},
	{"live/receiving rows", servers, "hasty", paused(receivingRows)},
	{"live/sending rows", servers, "hasty", paused(sendingRows)},
	{"live/in a batch", postgres, "hasty", paused(inBatch)},
	{"live/in the first transaction, with a queue behind it", servers, "hasty", pausedQueue},
	{"live/in concurrent transactions", servers, "hasty", concurrently(pausedConcurrent)},
	{"live/after another resource", servers, "hasty", secondResource},
	{"live/the successor has a short lock timeout", servers, "patient", shortLockTimeout},
	{"live/busy", all, "patient", busy},
	{"live/busy and concurrent", servers, "patient", concurrently(busy)},
	{"live/a commit before each attempt", postgres, "patient", commitBeforeEachAttempt},
	{"live/and before each concurrent one", postgres, "patient", concurrently(commitBeforeEachAttempt)},
	{"live/idle time is limited", postgres, "patient", limitsIdleTime},
	{"live/and in concurrent transactions", postgres, "patient", concurrently(limitsIdleTime)},
	{"live/only older tokens are ended", servers, "hasty", sparesTheInnocent},

	{"identity/similar names", all, "patient", similarNames},
	{"identity/one resource for each tenant", servers, "patient", tenants},
	{"identity/resources don't wait for each other", servers, "patient", independent},
	{"identity/nor do their second resources", servers, "patient", concurrently(independentPairs)},
	{"identity/schemas", postgres, "patient", schemas},

	{"privilege/a reader moves nothing", servers, "patient", reader},
	{"privilege/nor does the writer of another table", postgres, "patient", otherWriter},

	{"residue/none on the connection", servers, "patient", noResidue},
	{"residue/nor after concurrent transactions", postgres, "patient", concurrently(noResidue)},
	{"residue/a rollback leaves the watermark", all, "patient", rolledBack},
}

func concurrently(check func(*shop)) func(*shop) {
	return func(p *shop) {
		p.db.Concurrent = true
		check(p)
	}
}

const (
	addToFirst  = "UPDATE @ SET n = n + 1 WHERE tenant = 1"
	addToSecond = "UPDATE @ SET n = n + 1 WHERE tenant = 2"
)

func refusals(p *shop) {
	const large = 1 << 62
	accepted, made := payroll(0), 0
	for _, tt := range []struct {
		token guard.Token
		want  error
	}{
		{payroll(7), nil},
		{payroll(7), nil},
		{payroll(6), guard.ErrStale},
		{guard.Token{Lease: "stale_token: ", Number: 9}, guard.ErrWrongLease},
		{guard.Token{Lease: "payroll ", Number: 9}, guard.ErrWrongLease},
		{guard.Token{Lease: "PAYROLL", Number: 7}, guard.ErrWrongLease},
		{payroll(large + 1), nil},
		{payroll(large), guard.ErrStale},
	} {
		called := false
		err := p.db.Do(p.ctx, p.table, tt.token, func(tx *sql.Tx) error { called = true; return p.exec(tx, addToFirst) })
		if !errors.Is(err, tt.want) || called != (tt.want == nil) {
			p.t.Fatalf("%s: got %v, called: %t; want %v", tt.token, err, called, tt.want)
		}
		if refused, ok := errors.AsType[*guard.RefusedError](err); !ok {
			accepted, made = tt.token, made+1
		} else if refused.Accepted != accepted {
			p.t.Errorf("%s: the error says that %s was accepted, want %s", tt.token, refused.Accepted, accepted)
		}
	}
	p.wantSum(made)
	p.want(p.exec(p.begin(), p.call("@", 0)), "a number above 0")
}

// The successor begins while the former holder's transaction runs: its first one on a new
// connection, and then a later one.
func seesLastCommit(p *shop) {
	for round := range uint64(2) {
		old, made := 10*round+1, int(round)+1
		p.want(p.do("@", old), "")
		former := p.begin()
		if round == 1 {
			p.want(p.exec(former, p.call("@", old), "COMMIT", "BEGIN"), "")
		}
		p.want(p.exec(former, p.call("@", old), addToFirst), "")
		successor := p.begin()
		guarded := p.waiting(successor, p.call("@", old+1))
		p.want(p.exec(former, "COMMIT"), "")
		err := <-guarded
		if retryable(err) && p.dialect == guard.Postgres && p.level != "read_committed" {
			err = p.exec(successor, "ROLLBACK", "BEGIN", p.call("@", old+1))
		}
		p.want(err, "")
		if got := p.number(successor, "SELECT sum(n) FROM @"); got != made {
			p.t.Fatalf("the successor sees %d of %d changes", got, made)
		}
		p.want(p.exec(successor, "COMMIT"), "")
	}
}

func oldSnapshot(p *shop) {
	former := p.begin(p.call("@", 1), "COMMIT", "BEGIN", "SELECT n FROM @ WHERE tenant = 2")
	p.want(p.do("@", 2, addToFirst), "")
	if err := p.exec(former, p.call("@", 1)); !retryable(err) {
		p.want(err, "stale_token")
	}
}

// The connection has used the newer token before, as in a pool. The table is not protected.
func carriesOn(p *shop) {
	c := p.begin(p.call("@", 2), "COMMIT", "BEGIN", addToFirst)
	p.want(p.exec(c, p.call("@", 1)), "stale_token")
	p.exec(c, addToSecond)
	p.exec(c, "COMMIT")
	p.wantSum(0)
	p.want(p.exec(c, "BEGIN", p.call("@", 2), addToFirst, "COMMIT"), "")
	p.wantSum(1)
}

func needsGuard(p *shop) {
	p.protect("@", "")
	c := p.begin("COMMIT")
	writes := []string{addToFirst, "INSERT INTO @ VALUES (3, 1)", "DELETE FROM @", "REPLACE INTO @ VALUES (1, 9)"}
	if p.dialect == guard.Postgres {
		writes[3] = "TRUNCATE @"
	}
	for _, before := range [][]string{
		{},
		{"BEGIN", p.call("@", 1), addToFirst, "COMMIT"},
		{"BEGIN", p.call("@", 1), addToFirst, "COMMIT"},
		{"BEGIN", p.call("@", 1), "ROLLBACK"},
	} {
		p.want(p.exec(c, before...), "")
		for _, write := range writes {
			p.want(p.exec(c, write), "token_required")
		}
		p.want(p.exec(c, "BEGIN", p.call("other @", 1), addToFirst), "token_required")
		p.want(p.exec(c, "ROLLBACK", "BEGIN", "SAVEPOINT s", p.call("@", 1), "ROLLBACK TO SAVEPOINT s"), "")
		p.want(p.exec(c, addToFirst), "token_required")
		p.want(p.exec(c, "ROLLBACK"), "")
	}
	p.wantSum(2)
}

// The client commits after each error.
func failedStatement(p *shop) {
	p.create("whole@", "(n int PRIMARY KEY)")
	p.protect("whole@", "")
	p.protect("@", "tenant")
	c := p.begin(p.call("whole@", 1))
	p.want(p.exec(c, "INSERT INTO whole@ VALUES (1), (2), (1)"), "Duplicate")
	p.want(p.exec(c, "COMMIT"), "")
	if n := p.number(c, "SELECT count(*) FROM whole@"); n != 0 {
		p.t.Errorf("the failed INSERT left %d rows", n)
	}
	p.want(p.do("@/2", 1, addToSecond), "")
	for _, first := range []string{"SELECT 1", p.call("@/1", 1)} {
		for _, write := range []string{"UPDATE @ SET n = 9", "INSERT INTO @ VALUES (3, 9)", "DELETE FROM @", "REPLACE INTO @ VALUES (2, 9)"} {
			p.want(p.exec(c, "BEGIN", first, write), "token_required")
			p.want(p.exec(c, "COMMIT"), "")
			p.wantSum(1)
		}
	}
}

// Bulk loads switch the checks off. The guard still works, and leaves them off.
func withoutChecks(p *shop) {
	p.create("child@", "(tenant int, FOREIGN KEY (tenant) REFERENCES @ (tenant))")
	p.protect("child@", "")
	const orphans = "INSERT INTO child@ VALUES (8), (9)"
	c := p.begin("SET foreign_key_checks = 0, unique_checks = 0")
	p.want(p.exec(c, orphans), "token_required")
	p.want(p.exec(c, "ROLLBACK", "BEGIN", p.call("child@", 1), orphans, "COMMIT"), "")
	p.want(p.exec(c, orphans), "token_required")
	if n := p.number(c, "SELECT count(*) FROM child@"); n != 2 {
		p.t.Errorf("the table has %d rows, want 2", n)
	}
}

func partitions(p *shop) {
	p.create("ev@", "(tenant int, n int) PARTITION BY LIST (tenant)")
	p.create("ev@_1", "PARTITION OF ev@ FOR VALUES IN (1)")
	p.create("ev@_2", "PARTITION OF ev@ FOR VALUES IN (2) PARTITION BY LIST (n)")
	p.create("ev@_2a", "PARTITION OF ev@_2 DEFAULT")
	p.protect("ev@_1", "")
	p.want(p.exec(p.db.SQL, "INSERT INTO ev@ VALUES (1, 0)"), "token_required")
	p.want(p.do("ev@_1", 20, "INSERT INTO ev@ VALUES (1, 0)"), "")
	p.protect("ev@", "")
	p.protect("ev@_2", "")
	p.create("ev@_3", "PARTITION OF ev@ FOR VALUES IN (3)")
	for table, tenant := range map[string]int{"ev@": 1, "ev@_1": 1, "ev@_2": 2, "ev@_2a": 2, "public.ev@_3": 3} {
		insert := fmt.Sprintf("INSERT INTO %s VALUES (%d, 0)", table, tenant)
		p.want(p.exec(p.db.SQL, insert), "token_required")
		p.want(p.do(table, 10, insert), "stale")
		p.want(p.do(table, 20, insert, "UPDATE ev@ SET n = 1"), "")
	}
	p.want(p.exec(p.db.SQL, "TRUNCATE ev@_2a"), "token_required")

	p.create("child@", "() INHERITS (@)")
	p.protect("@", "")
	p.want(p.exec(p.db.SQL, "INSERT INTO child@ VALUES (3, 0)"), "token_required")
}

// Waiting for its own turn is no serialization failure.
func takeTurns(p *shop) {
	p.want(p.do("@", 1), "")
	warm := []string{p.call("@", 1), "COMMIT", "BEGIN"} // at SERIALIZABLE, the first calls of connections can conflict
	second, first := p.begin(warm...), p.begin(append(warm, p.call("@", 1), addToFirst)...)
	p.want(p.exec(second, "SELECT 1"), "")
	guarded := p.waiting(second, p.call("@", 1))
	p.want(p.exec(first, "COMMIT"), "")
	p.want(<-guarded, "")
	p.want(p.exec(second, "COMMIT"), "")
}

// The second transaction inserts a row unless it sees that of the first.
func seeEachOther(p *shop) {
	if p.dialect == guard.Postgres && p.level == "repeatable_read" {
		warnsOfOldSnapshot(p)
		return
	}
	p.want(p.do("@", 1), "")
	first, second := p.begin(p.call("@", 1)), p.begin()
	p.want(p.exec(first, "SELECT sum(n) FROM @", "INSERT INTO @ VALUES (3, 1)"), "")
	guarded := p.waiting(second, p.call("@", 1))
	p.want(p.exec(first, "COMMIT"), "")
	seen, err := 0, <-guarded
	if err == nil {
		err = second.QueryRowContext(p.ctx, p.sql("SELECT sum(n) FROM @")).Scan(&seen)
	}
	if err == nil && seen == 0 {
		err = p.exec(second, "INSERT INTO @ VALUES (4, 1)", "COMMIT")
	}
	if !retryable(err) {
		p.want(err, "")
	}
	p.want(p.exec(second, "ROLLBACK"), "")
	p.wantSum(1)
}

// The snapshot is older than the wait, which is a known limit.
func warnsOfOldSnapshot(p *shop) {
	config := must(pgconn.ParseConfig(p.address(p.level)))
	clear(config.RuntimeParams) // they are pgx's
	var warnings []string
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warnings = append(warnings, n.Message+" "+n.Hint) }
	c := must(pgconn.ConnectConfig(p.ctx, config))
	defer c.Close(p.ctx)
	send := func(text string) { p.want(c.Exec(p.ctx, p.sql(text)).Close(), "") }
	send("BEGIN;" + p.call("@", 1) + ";" + p.call("@", 1) + "; COMMIT; BEGIN; SELECT 1")
	p.want(p.do("@", 1, addToFirst), "")
	send(p.call("@", 1) + "; ROLLBACK; BEGIN;" + p.call("@", 1) + "; COMMIT")
	if len(warnings) != 1 || !strings.Contains(warnings[0], "guard_fresh") {
		p.t.Errorf("got the warnings %q, want one with the remedy", warnings)
	}
}

// Each transaction inserts the next number, so one that misses a commit fails.
func countTogether(p *shop) {
	p.want(p.do("@", 1), "")
	done := make(chan error)
	for range 8 {
		go func() {
			var err error
			for made := 0; made < 3 && err == nil; {
				err = p.do("@", 1, "INSERT INTO @ SELECT max(tenant) + 1, 1 FROM @")
				if retryable(err) && p.dialect == guard.Postgres && p.level == "serializable" { // a connection's first call can conflict
					err = nil
				} else {
					made++
				}
			}
			done <- err
		}()
	}
	var err error
	for range 8 {
		err = errors.Join(err, <-done)
	}
	p.want(err, "")
	p.wantSum(24)
}

func overlap(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 1), "")
	first, second := p.begin(p.call("@", 1), addToFirst), p.begin(p.call("@", 1), addToSecond)
	successor := p.begin()
	guarded := p.waiting(successor, p.call("@", 2))
	p.want(p.exec(first, "ROLLBACK"), "")
	if len(guarded) > 0 {
		p.t.Fatalf("the successor did not wait for both: %v", <-guarded)
	}
	p.want(p.exec(second, "ROLLBACK"), "")
	p.want(<-guarded, "")
}

func similarNames(p *shop) {
	long := strings.Repeat("ü", 240)
	for i, name := range []string{"@", "@ ", strings.ToUpper(p.table), "@é", "@e", "@'; --", "@.a.b.c", "@/", long + "@a", long + "@b"} {
		p.want(p.do(name, uint64(100-i)), "")
	}
	if p.isMySQL() {
		p.want(p.exec(p.begin("SET sql_mode = ''"), p.call(long+long, 1)), "up to 255 characters")
	}
}

func tenants(p *shop) {
	p.protect("@", "tenant")
	p.want(p.do("@/1", 20, addToFirst), "")
	p.want(p.db.Do(p.ctx, p.table+"/2", guard.Token{Lease: "second", Number: 5}, func(tx *sql.Tx) error { return p.exec(tx, addToSecond) }), "")
	p.want(p.do("@/1", 19, addToFirst), "stale")
	for _, write := range []string{addToSecond, "UPDATE @ SET n = 9", "UPDATE @ SET tenant = 3 WHERE tenant = 1", "INSERT INTO @ VALUES (10, 1)", "DELETE FROM @"} {
		p.want(p.do("@/1", 20, write), "token_required")
	}
	p.want(p.do("@/3", 1, "UPDATE @ SET tenant = 3 WHERE tenant = 1"), "token_required")
	p.want(p.do("@", 30, addToFirst), "token_required")
	p.want(p.do("@/1", 20, p.call("@/3", 1), "UPDATE @ SET tenant = 3 WHERE tenant = 1"), "")
	if p.dialect == guard.Postgres {
		p.want(p.do("public.@/1", 19), "stale")
		p.want(p.do("@/1", 20, "TRUNCATE @"), "token_required")
	}
	p.wantSum(2)

	p.create("named@", "(tenant varchar(20))")
	p.protect("named@", "tenant")
	p.want(p.do("named@/o'neil/x", 1, "INSERT INTO named@ VALUES ('o''neil/x')"), "")
	p.want(p.do("named@/", 1, "INSERT INTO named@ VALUES (NULL)"), "token_required")
}

func independent(p *shop) {
	p.protect("@", "tenant")
	var open []session
	for _, tenant := range []int{5, 3, 4, 6} {
		p.db.Concurrent = tenant%2 == 1
		open = append(open, p.begin(p.call(fmt.Sprint("@/", tenant), 1), fmt.Sprintf("INSERT INTO @ VALUES (%d, 1)", tenant)))
	}
	for _, c := range open {
		p.want(p.exec(c, "ROLLBACK"), "")
	}
}

// The new names are neighbors, so a lock on a missing row would cover all of them.
func independentPairs(p *shop) {
	first := p.begin(p.call("@ a", 1), p.call("@ c", 1))
	second := p.begin(p.call("@ b", 1), p.call("@ d", 1))
	p.want(errors.Join(p.exec(first, "ROLLBACK"), p.exec(second, "ROLLBACK")), "")
}

func schemas(p *shop) {
	for _, schema := range []string{"east@", "west@"} {
		p.own("CREATE SCHEMA " + schema + "; GRANT USAGE ON SCHEMA " + schema + " TO PUBLIC")
		p.create(schema+".items@", "(n int)")
		p.protect(schema+".items@", "")
	}
	const east, west = "INSERT INTO east@.items@ VALUES (1)", "INSERT INTO west@.items@ VALUES (1)"
	p.want(p.do("east@.items@", 20, east), "")
	p.want(p.do("west@.items@", 10, west), "")
	p.want(p.do("east@.items@", 20, west), "token_required")
	p.want(p.do("items@", 30), "several protected tables")
	c := p.begin("SET LOCAL search_path = east@", p.call("items@", 20), east, "SET LOCAL search_path = west@")
	p.want(p.exec(c, "INSERT INTO items@ VALUES (1)"), "token_required")
	p.want(p.exec(c, "ROLLBACK", "BEGIN", "SET LOCAL search_path = west@", p.call("items@", 9)), "stale_token")

	// The watermarks from before the protection count, and so does a new name.
	p.want(p.do("public.@", 8), "")
	p.want(p.do("@", 5), "")
	p.protect("@", "")
	p.own("ALTER TABLE @ RENAME TO renamed@")
	for _, name := range []string{"@", "renamed@", "public.renamed@"} {
		p.want(p.do(name, 7), "stale")
	}
	tx := must(p.db.SQL.BeginTx(p.ctx, nil))
	defer tx.Rollback()
	p.want(p.exec(tx, "SET LOCAL search_path = ''"), "")
	p.want(p.db.Guard(p.ctx, tx, p.table, payroll(8)), "")
}

func reader(p *shop) {
	p.create("open@", "(n int)")
	p.protect("@", "")
	db := guard.DB{SQL: p.connect("reader"), Dialect: p.dialect}
	for _, resource := range []string{"@", "@/1", "open@", "no table @"} {
		p.want(db.Fence(p.ctx, p.sql(resource), payroll(1<<62)), "denied")
		p.want(p.do(resource, 1), "")
	}
	if p.dialect == guard.Postgres {
		p.want(p.exec(db.SQL, "SELECT fencepost.enter('@', 'payroll', 99, false, 'keeper', '{}', 1, '{}')"), "violates check constraint")
		p.want(p.exec(db.SQL, "SELECT fencepost.reenter('@', 'payroll', 1, 'keeper', '{}')"), "violates check constraint")
		p.want(p.exec(db.SQL, "SELECT fencepost.raise('@', 'payroll', 99, 0, 1)"), "denied")
		p.want(p.exec(db.SQL, "BEGIN; CREATE TEMP TABLE @ (n int) ON COMMIT DROP;"+p.call("@", 99)), "denied")
	}
}

func otherWriter(p *shop) {
	p.own("CREATE TABLE secret@ (n int); CREATE TABLE open@ (n int)")
	p.protect("secret@", "")
	for _, resource := range []string{"secret@", "public.secret@", "secret@/1", "open@"} {
		p.want(p.do(resource, 99), "permission denied")
	}
	p.own("GRANT UPDATE (n) ON secret@ TO writers")
	p.want(p.do("secret@", 1), "")

	// The privileges of a user's own SECURITY DEFINER function count.
	p.own("CREATE FUNCTION pay@() RETURNS void LANGUAGE sql SECURITY DEFINER AS $$" + p.call("open@", 1) + "$$")
	p.want(p.exec(p.connect("reader"), "SELECT pay@()"), "")
}

func noResidue(p *shop) {
	p.protect("@", "")
	query := map[guard.Dialect]string{
		guard.Postgres: `SELECT string_agg(name || setting, ' ' ORDER BY name) || (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())
			FROM pg_settings WHERE name NOT LIKE 'plpgsql.%'`,
		guard.MariaDB: `SELECT concat(group_concat(variable_value ORDER BY variable_name), (SELECT count(*) FROM information_schema.user_variables), RELEASE_ALL_LOCKS())
			FROM information_schema.session_variables WHERE variable_name RLIKE 'timeout|isolation|read_only|autocommit|in_transaction'`,
		guard.MySQL: `SELECT concat(group_concat(variable_value ORDER BY variable_name), RELEASE_ALL_LOCKS())
			FROM performance_schema.session_variables WHERE variable_name RLIKE 'timeout|isolation|read_only|autocommit'`,
	}[p.dialect]
	c := p.begin("COMMIT")
	var before, after string
	p.want(c.QueryRowContext(p.ctx, query).Scan(&before), "")
	p.want(p.exec(c, "BEGIN", p.call("@", 2), addToFirst, "COMMIT", "BEGIN", p.call("@", 2), "COMMIT", "BEGIN"), "")
	p.want(p.exec(c, p.call("@", 1)), "stale_token")
	p.want(p.exec(c, "ROLLBACK"), "")
	p.want(c.QueryRowContext(p.ctx, query).Scan(&after), "")
	if before != after {
		p.t.Errorf("the session had\n%s\nand now has\n%s", before, after)
	}
	p.want(p.exec(c, addToFirst), "token_required")
}

func rolledBack(p *shop) {
	p.want(p.do("@", 1), "")
	p.begin(p.call("@", 9), addToFirst, "ROLLBACK")
	p.want(p.do("@", 1, addToFirst), "")
	p.wantSum(1)
}
