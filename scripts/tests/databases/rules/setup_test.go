package rules

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// What needs a server or a database of its own: the set-up, and other owners than TestFiveRules has.
func TestSetUp(t *testing.T) {
	for _, d := range dbserver.Servers {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := shop.NewStore(t, d)
			t.Run("fails if it protects less", func(t *testing.T) { protectsLess(s.Shop(t, "patient")) })
			t.Run("can be repeated", func(t *testing.T) { repeated(s.Shop(t, "hasty")) })
			t.Run("from a table to its rows", func(t *testing.T) { toRows(s.Shop(t, "patient")) })
			if d == guard.Postgres {
				t.Run("namesakes in other schemas", func(t *testing.T) { namesakes(s.Shop(t, "patient")) })
				t.Run("indirect writers", func(t *testing.T) { indirectWriters(s.Shop(t, "patient")) })
				t.Run("default privileges", func(t *testing.T) { defaultPrivileges(t, s) })
				t.Run("detached and attached", func(t *testing.T) { detached(s.Shop(t, "patient")) })
				t.Run("is plain SQL to a driver", func(t *testing.T) { throughADriver(s.Shop(t, "hasty")) })
			}
			if s.IsMySQL() {
				t.Run("swapped tables", func(t *testing.T) { swapped(s.Shop(t, "patient")) })
				t.Run("many resources stay independent", func(t *testing.T) { manyResources(s.Shop(t, "patient")) })
				t.Run("the binary log replays", func(t *testing.T) { replays(s.Shop(t, "hasty")) })
			}
			if d == guard.MariaDB {
				t.Run("with an Aria table", func(t *testing.T) { withAria(s.Shop(t, "hasty")) })
				t.Run("no lock on a row that will be purged", func(t *testing.T) { locksNoDeletedRow(s.Shop(t, "patient")) })
				t.Run("the registry does not grow", func(t *testing.T) { registry(s.Shop(t, "hasty")) })
			}
			t.Run("an owner who may end no sessions", func(t *testing.T) { powerlessOwner(s.Shop(t, "hasty")) })
		})
	}
}

func protectsLess(p *shop.Shop) {
	p.Own("CREATE VIEW view@ AS SELECT * FROM @; CREATE TABLE prices@ (price decimal(9, 2))")
	p.Protect("@", "tenant")
	bad := [][3]string{{"mistyped", "", "mistyped"}, {"view@", "", "table"}, {"prices@", "mistyped", "no column"}, {"prices@", "price", "no column"},
		{"@", "n", "already protected"}, {"@", "", "already protected"}}
	if p.IsMySQL() {
		p.Own("CREATE TABLE heap@ (n int) ENGINE = MyISAM; CREATE TABLE child@ (tenant int, FOREIGN KEY (tenant) REFERENCES @ (tenant) ON DELETE CASCADE)")
		bad = append(bad, [3]string{"heap@", "", "InnoDB"}, [3]string{"child@", "", "cascading"})
	}
	for _, tt := range bad {
		wantNoProtection(p, tt[0], tt[1], tt[2])
	}
}

func throughADriver(p *shop.Shop) {
	p.Want(p.Exec(p.Connect("keeper"), p.Dialect.Script(must.Get(p.Dialect.Protect(p.Table)))), "")
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "token_required")
}

// The grants, the protection and the takeover timeout stay.
func repeated(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 5), "")
	out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(must.Get(p.Dialect.Schema()), must.Get(p.Dialect.Protect(p.Table))))
	if err != nil {
		p.T.Fatalf("%v: %s", err, out)
	}
	p.Want(p.Do("@", 4), "stale")
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "token_required")
	p.Want(p.Do("@", 5, shop.AddToFirst), "")
	query := "SELECT extract(epoch FROM fencepost.takeover_timeout())::int"
	if p.IsMySQL() {
		query = "SELECT count(*) FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_definition = 'SET seconds = 1'"
	}
	if p.Number(p.Connect("keeper"), query) != 1 {
		p.T.Error("the takeover timeout was reset")
	}
}

// A replica applies the same log, where the triggers must not refuse anything.
func replays(p *shop.Shop) {
	p.Protect("@", "")
	p.Client("FLUSH BINARY LOGS", p.Database)
	p.Want(p.Do("@", 1, "UPDATE @ SET n = n + 1", "INSERT INTO @ VALUES (3, 1), (4, 1)", "DELETE FROM @ WHERE tenant = 1"), "")
	logs := strings.Fields(string(must.Get(os.ReadFile(p.Dir + "/data/binlog.index"))))
	program := "mariadb-binlog"
	if p.Dialect == guard.MySQL {
		program = p.Program("mysqlbinlog")
	}
	cmd := exec.Command(program, "--no-defaults", logs[len(logs)-1])
	if p.Dialect == guard.MySQL {
		cmd.Args = append(cmd.Args, "--skip-gtids")
	}
	cmd.Dir = p.Dir + "/data"
	log, err := cmd.Output()
	p.Want(err, "")
	p.Want(p.Do("@", 1, "DELETE FROM @", "INSERT INTO @ VALUES (1, 0), (2, 0)"), "")
	p.Own("DELETE FROM fencepost_watermarks WHERE resource = '@'; DELETE FROM fencepost_holders WHERE resource = '@'")
	p.Client(string(log), p.Database)
	p.WantSum(3)
}

// The guard uses savepoints, which a transaction lacks once it has read such a table.
func withAria(p *shop.Shop) {
	p.Create("aria@", "(n int) ENGINE = Aria")
	p.Protect("@", "")
	const read = "SELECT * FROM aria@"
	c := p.Begin(read, p.Call("@", 1), shop.AddToFirst, shop.AddToSecond, "COMMIT", "BEGIN", p.Call("@", 1), read, shop.AddToFirst, "COMMIT", "BEGIN", read)
	p.Want(p.Exec(c, shop.AddToFirst), "token_required")
	p.WantSum(3)
}

// When InnoDB purges a deleted row, its lock becomes a gap lock, even at READ COMMITTED. In an
// empty table that covers every key, so transactions on different resources would deadlock.
func locksNoDeletedRow(p *shop.Shop) {
	p.Create("aria@", "(n int) ENGINE = Aria")
	// InnoDB shows ten locks of a transaction, so this runs only the guard's step that uses the table.
	p.Own("CREATE PROCEDURE identify@() BEGIN DECLARE id, unused bigint unsigned; CALL fencepost_identify(id, unused); END")
	p.Want(p.Exec(p.Observer, "GRANT EXECUTE ON PROCEDURE identify@ TO "+strings.Join(shop.Levels(p.Dialect), ", ")), "")
	p.Want(p.Exec(p.Observer, "SET GLOBAL innodb_status_output_locks = 1"), "")
	p.Level = "repeatable_read"
	defer p.Exec(p.Begin("SELECT * FROM @"), "ROLLBACK") // delays the purge
	for _, p.Level = range shop.Levels(p.Dialect) {
		for _, read := range []string{"SELECT 1", "SELECT * FROM aria@"} {
			work := []string{"BEGIN", read, "CALL identify@()", shop.AddToFirst, "COMMIT"}
			c := p.Begin(append(work, work[:4]...)...)
			var engine, name, status string
			p.Want(p.Observer.QueryRowContext(p.Ctx, "SHOW ENGINE INNODB STATUS").Scan(&engine, &name, &status), "")
			locked := func(table string) bool { return regexp.MustCompile("RECORD LOCKS.*" + table).MatchString(status) }
			if !locked(p.Table) || locked("fencepost_transaction_ids") {
				p.T.Fatalf("%s, after %s: want a lock on the changed row, and none on a transaction id:\n%s", p.Level, read, status)
			}
			p.Want(p.Exec(c, "ROLLBACK"), "")
		}
	}
}

// The long names fill several index pages. At a page's edge, InnoDB locks gaps even for a row that exists.
func manyResources(p *shop.Shop) {
	const count = 150
	p.Create("named@", "(tenant varchar(230))")
	p.Protect("named@", "tenant")
	p.Level = "repeatable_read"
	work := func(i int) []string {
		tenant := fmt.Sprintf("%0230d", i)
		return []string{"BEGIN", p.Call("named@/"+tenant, 1), "INSERT INTO named@ VALUES ('" + tenant + "')"}
	}
	holder, neighbor := p.Begin(), p.Begin("SET innodb_lock_wait_timeout = 1")
	for i := range count {
		p.Want(p.Exec(holder, work(i)...), "")
	}
	for i := 1; i < count; i++ {
		p.Want(p.Exec(holder, work(i)...), "")
		p.Want(p.Exec(neighbor, append(work(i-1), "COMMIT")...), "")
	}
	p.Want(p.Exec(holder, "COMMIT"), "")
}

func registry(p *shop.Shop) {
	p.Want(p.Exec(p.Observer, "TRUNCATE mysql.transaction_registry"), "")
	p.Want(p.Do("@", 1, shop.AddToFirst), "")
	p.Protect("@", "")
	p.Want(p.Do("@", 1, shop.AddToFirst, shop.AddToSecond), "")
	for table, want := range map[string]int{"mysql.transaction_registry": 0, "fencepost_probe FOR SYSTEM_TIME ALL": 0, "fencepost_transaction_ids FOR SYSTEM_TIME ALL": 0} {
		if n := p.Number(p.Observer, "SELECT count(*) FROM "+table); n != want {
			p.T.Errorf("%s has %d rows, want %d", table, n, want)
		}
	}
}

func powerlessOwner(p *shop.Shop) {
	p.Client(map[guard.Dialect]string{
		guard.Postgres: "REVOKE pg_signal_backend FROM keeper",
		guard.MariaDB:  "REVOKE CONNECTION ADMIN ON *.* FROM keeper; GRANT EXECUTE ON hasty.* TO read_uncommitted, serializable",
		guard.MySQL:    "REVOKE CONNECTION_ADMIN ON *.* FROM keeper",
	}[p.Dialect], "shop")
	if out, err := p.Pipe("keeper", p.Database, p.Dialect.Script(must.Get(p.Dialect.Schema()))); err != nil {
		p.T.Fatalf("%v: %s", err, out)
	}
	if p.Dialect == guard.MariaDB { // as 0.2.0 did for such an owner; a set-up keeps it
		p.Want(p.Do("@", 1), "")
		p.Own("ALTER PROCEDURE fencepost_guard SQL SECURITY INVOKER")
		setUpAs(p, "keeper")
	}
	// Each transaction is one message, so that PostgreSQL's idle timeout plays no part.
	former := shop.Session{Conn: must.Get(p.DB.SQL.Conn(p.Ctx))}
	defer former.Close()
	id, sleep := "SELECT pg_backend_pid()", "SELECT pg_sleep(3600)"
	if p.IsMySQL() {
		id, sleep = "SELECT CONNECTION_ID()", "SELECT SLEEP(3600)"
	}
	former.ID = p.Number(former, id)
	wait := background(func() { p.Exec(former, "BEGIN;"+p.Call("@", 1)+";"+sleep) })
	inState(p, former, "wait_event = 'PgSleep'", "state = 'User sleep'")
	takeOver := "BEGIN;" + p.Call("@", 2) + "; COMMIT"
	p.Want(p.Exec(p.Connect("serializable"), takeOver), "be ended")
	if p.Dialect == guard.MySQL { // where only the owner counts
		p.Client("GRANT CONNECTION_ADMIN ON *.* TO keeper", "shop")
	}
	p.Want(p.Exec(p.Connect(p.Level), takeOver), "")
	wait()
	wantEnded(p, former)
}
