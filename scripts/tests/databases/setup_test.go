//go:build !only

package databases

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"fencepost/guard"
)

// What needs a server or a database of its own: the set-up, and other owners than TestFiveRules has.
func TestSetUp(t *testing.T) {
	for _, d := range servers {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := newStore(t, d)
			t.Run("fails if it protects less", func(t *testing.T) { protectsLess(s.shop(t, "patient")) })
			t.Run("can be repeated", func(t *testing.T) { repeated(s.shop(t, "hasty")) })
			t.Run("from a table to its rows", func(t *testing.T) { toRows(s.shop(t, "patient")) })
			if d == guard.Postgres {
				t.Run("namesakes in other schemas", func(t *testing.T) { namesakes(s.shop(t, "patient")) })
				t.Run("indirect writers", func(t *testing.T) { indirectWriters(s.shop(t, "patient")) })
				t.Run("default privileges", func(t *testing.T) { defaultPrivileges(t, s) })
				t.Run("detached and attached", func(t *testing.T) { detached(s.shop(t, "patient")) })
				t.Run("is plain SQL to a driver", func(t *testing.T) { throughADriver(s.shop(t, "hasty")) })
			}
			if s.isMySQL() {
				t.Run("swapped tables", func(t *testing.T) { swapped(s.shop(t, "patient")) })
				t.Run("many resources stay independent", func(t *testing.T) { manyResources(s.shop(t, "patient")) })
				t.Run("the binary log replays", func(t *testing.T) { replays(s.shop(t, "hasty")) })
			}
			if d == guard.MariaDB {
				t.Run("with an Aria table", func(t *testing.T) { withAria(s.shop(t, "hasty")) })
				t.Run("no lock on a row that will be purged", func(t *testing.T) { locksNoDeletedRow(s.shop(t, "patient")) })
				t.Run("the registry does not grow", func(t *testing.T) { registry(s.shop(t, "hasty")) })
			}
			t.Run("an owner who may end no sessions", func(t *testing.T) { powerlessOwner(s.shop(t, "hasty")) })
		})
	}
}

func protectsLess(p *shop) {
	p.own("CREATE VIEW view@ AS SELECT * FROM @; CREATE TABLE prices@ (price decimal(9, 2))")
	p.protect("@", "tenant")
	bad := [][3]string{{"mistyped", "", "mistyped"}, {"view@", "", "table"}, {"prices@", "mistyped", "no column"}, {"prices@", "price", "no column"},
		{"@", "n", "already protected"}, {"@", "", "already protected"}}
	if p.isMySQL() {
		p.own("CREATE TABLE heap@ (n int) ENGINE = MyISAM; CREATE TABLE child@ (tenant int, FOREIGN KEY (tenant) REFERENCES @ (tenant) ON DELETE CASCADE)")
		bad = append(bad, [3]string{"heap@", "", "InnoDB"}, [3]string{"child@", "", "cascading"})
	}
	for _, tt := range bad {
		p.wantNoProtection(tt[0], tt[1], tt[2])
	}
}

func throughADriver(p *shop) {
	p.want(p.exec(p.connect("keeper"), p.dialect.Script(must(p.dialect.Protect(p.table)))), "")
	p.want(p.exec(p.db.SQL, addToFirst), "token_required")
}

// The grants, the protection and the takeover timeout stay.
func repeated(p *shop) {
	p.protect("@", "")
	p.want(p.do("@", 5), "")
	out, err := p.pipe("keeper", p.database, p.dialect.Script(must(p.dialect.Schema()), must(p.dialect.Protect(p.table))))
	if err != nil {
		p.t.Fatalf("%v: %s", err, out)
	}
	p.want(p.do("@", 4), "stale")
	p.want(p.exec(p.db.SQL, addToFirst), "token_required")
	p.want(p.do("@", 5, addToFirst), "")
	query := "SELECT extract(epoch FROM fencepost.takeover_timeout())::int"
	if p.isMySQL() {
		query = "SELECT count(*) FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_definition = 'SET seconds = 1'"
	}
	if p.number(p.connect("keeper"), query) != 1 {
		p.t.Error("the takeover timeout was reset")
	}
}

// A replica applies the same log, where the triggers must not refuse anything.
func replays(p *shop) {
	p.protect("@", "")
	p.client("FLUSH BINARY LOGS", p.database)
	p.want(p.do("@", 1, "UPDATE @ SET n = n + 1", "INSERT INTO @ VALUES (3, 1), (4, 1)", "DELETE FROM @ WHERE tenant = 1"), "")
	logs := strings.Fields(string(must(os.ReadFile(p.dir + "/data/binlog.index"))))
	program := "mariadb-binlog"
	if p.dialect == guard.MySQL {
		program = mysqlProgram(p.t, "mysqlbinlog")
	}
	cmd := exec.Command(program, "--no-defaults", logs[len(logs)-1])
	if p.dialect == guard.MySQL {
		cmd.Args = append(cmd.Args, "--skip-gtids")
	}
	cmd.Dir = p.dir + "/data"
	log, err := cmd.Output()
	p.want(err, "")
	p.want(p.do("@", 1, "DELETE FROM @", "INSERT INTO @ VALUES (1, 0), (2, 0)"), "")
	p.own("DELETE FROM fencepost_watermarks WHERE resource = '@'; DELETE FROM fencepost_holders WHERE resource = '@'")
	p.client(string(log), p.database)
	p.wantSum(3)
}

// The guard uses savepoints, which a transaction lacks once it has read such a table.
func withAria(p *shop) {
	p.create("aria@", "(n int) ENGINE = Aria")
	p.protect("@", "")
	const read = "SELECT * FROM aria@"
	c := p.begin(read, p.call("@", 1), addToFirst, addToSecond, "COMMIT", "BEGIN", p.call("@", 1), read, addToFirst, "COMMIT", "BEGIN", read)
	p.want(p.exec(c, addToFirst), "token_required")
	p.wantSum(3)
}

// When InnoDB purges a deleted row, its lock becomes a gap lock, even at READ COMMITTED. In an
// empty table that covers every key, so transactions on different resources would deadlock.
func locksNoDeletedRow(p *shop) {
	p.create("aria@", "(n int) ENGINE = Aria")
	// InnoDB shows ten locks of a transaction, so this runs only the guard's step that uses the table.
	p.own("CREATE PROCEDURE identify@() BEGIN DECLARE id, unused bigint unsigned; CALL fencepost_identify(id, unused); END")
	p.want(p.exec(p.observer, "GRANT EXECUTE ON PROCEDURE identify@ TO "+strings.Join(levels(p.dialect), ", ")), "")
	p.want(p.exec(p.observer, "SET GLOBAL innodb_status_output_locks = 1"), "")
	p.level = "repeatable_read"
	defer p.exec(p.begin("SELECT * FROM @"), "ROLLBACK") // delays the purge
	for _, p.level = range levels(p.dialect) {
		for _, read := range []string{"SELECT 1", "SELECT * FROM aria@"} {
			work := []string{"BEGIN", read, "CALL identify@()", addToFirst, "COMMIT"}
			c := p.begin(append(work, work[:4]...)...)
			var engine, name, status string
			p.want(p.observer.QueryRowContext(p.ctx, "SHOW ENGINE INNODB STATUS").Scan(&engine, &name, &status), "")
			locked := func(table string) bool { return regexp.MustCompile("RECORD LOCKS.*" + table).MatchString(status) }
			if !locked(p.table) || locked("fencepost_transaction_ids") {
				p.t.Fatalf("%s, after %s: want a lock on the changed row, and none on a transaction id:\n%s", p.level, read, status)
			}
			p.want(p.exec(c, "ROLLBACK"), "")
		}
	}
}

// The long names fill several index pages. At a page's edge, InnoDB locks gaps even for a row that exists.
func manyResources(p *shop) {
	const count = 150
	p.create("named@", "(tenant varchar(230))")
	p.protect("named@", "tenant")
	p.level = "repeatable_read"
	work := func(i int) []string {
		tenant := fmt.Sprintf("%0230d", i)
		return []string{"BEGIN", p.call("named@/"+tenant, 1), "INSERT INTO named@ VALUES ('" + tenant + "')"}
	}
	holder, neighbor := p.begin(), p.begin("SET innodb_lock_wait_timeout = 1")
	for i := range count {
		p.want(p.exec(holder, work(i)...), "")
	}
	for i := 1; i < count; i++ {
		p.want(p.exec(holder, work(i)...), "")
		p.want(p.exec(neighbor, append(work(i-1), "COMMIT")...), "")
	}
	p.want(p.exec(holder, "COMMIT"), "")
}

func registry(p *shop) {
	p.want(p.exec(p.observer, "TRUNCATE mysql.transaction_registry"), "")
	p.want(p.do("@", 1, addToFirst), "")
	p.protect("@", "")
	p.want(p.do("@", 1, addToFirst, addToSecond), "")
	for table, want := range map[string]int{"mysql.transaction_registry": 0, "fencepost_probe FOR SYSTEM_TIME ALL": 0, "fencepost_transaction_ids FOR SYSTEM_TIME ALL": 0} {
		if n := p.number(p.observer, "SELECT count(*) FROM "+table); n != want {
			p.t.Errorf("%s has %d rows, want %d", table, n, want)
		}
	}
}

func powerlessOwner(p *shop) {
	p.client(map[guard.Dialect]string{
		guard.Postgres: "REVOKE pg_signal_backend FROM keeper",
		guard.MariaDB:  "REVOKE CONNECTION ADMIN ON *.* FROM keeper; GRANT EXECUTE ON hasty.* TO read_uncommitted, serializable",
		guard.MySQL:    "REVOKE CONNECTION_ADMIN ON *.* FROM keeper",
	}[p.dialect], "shop")
	if out, err := p.pipe("keeper", p.database, p.dialect.Script(must(p.dialect.Schema()))); err != nil {
		p.t.Fatalf("%v: %s", err, out)
	}
	if p.dialect == guard.MariaDB { // as 0.2.0 did for such an owner; a set-up keeps it
		p.want(p.do("@", 1), "")
		p.own("ALTER PROCEDURE fencepost_guard SQL SECURITY INVOKER")
		p.setUpAs("keeper")
	}
	// Each transaction is one message, so that PostgreSQL's idle timeout plays no part.
	former := session{Conn: must(p.db.SQL.Conn(p.ctx))}
	defer former.Close()
	id, sleep := "SELECT pg_backend_pid()", "SELECT pg_sleep(3600)"
	if p.isMySQL() {
		id, sleep = "SELECT CONNECTION_ID()", "SELECT SLEEP(3600)"
	}
	former.id = p.number(former, id)
	wait := background(func() { p.exec(former, "BEGIN;"+p.call("@", 1)+";"+sleep) })
	p.inState(former, "wait_event = 'PgSleep'", "state = 'User sleep'")
	takeOver := "BEGIN;" + p.call("@", 2) + "; COMMIT"
	p.want(p.exec(p.connect("serializable"), takeOver), "be ended")
	if p.dialect == guard.MySQL { // where only the owner counts
		p.client("GRANT CONNECTION_ADMIN ON *.* TO keeper", "shop")
	}
	p.want(p.exec(p.connect(p.level), takeOver), "")
	wait()
	p.wantEnded(former)
}
