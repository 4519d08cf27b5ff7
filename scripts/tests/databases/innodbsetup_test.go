//go:build !only

package databases

import (
	"database/sql"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

// innodbSetUps tests the ways in which the guard gets into MariaDB and MySQL, and stays there.
func innodbSetUps(t *testing.T, s store) {
	t.Run("plain SQL through a driver", func(t *testing.T) { plainThroughADriver(s.emptyDatabase(t, "plain")) })
	t.Run("an owner with rights on one database", func(t *testing.T) { modestOwner(s.emptyDatabase(t, "modest")) })
	t.Run("a dump", func(t *testing.T) { dumped(s.emptyDatabase(t, "dumped")) })
	t.Run("a renamed table and column", func(t *testing.T) { renamedTwice(s.shop(t, "patient")) })
	t.Run("a second name in Go", func(t *testing.T) { secondNameInGo(s.emptyDatabase(t, "second_name")) })
	t.Run("a set-up beside jobs", func(t *testing.T) { busySetUp(s.emptyDatabase(t, "busy")) })
	t.Run("a protected table takes another's place", func(t *testing.T) { protectedSwap(s.shop(t, "patient")) })
}

// setUpAs runs the whole set-up, and lets the programs' user call the guard.
func (p *shop) setUpAs(user string, more ...string) {
	p.t.Helper()
	if out, err := p.pipe(user, p.database, p.dialect.Script(must(p.dialect.Schema()), strings.Join(more, ""))); err != nil {
		p.t.Fatalf("%v: %s", err, out)
	}
	p.client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.level, p.database)
}

// wantFenced checks that the table needs the guard, and that the resource's watermark is token.
func (p *shop) wantFenced(resource string, token uint64, write string) {
	p.t.Helper()
	p.want(p.do(resource, token, write), "")
	p.want(p.do(resource, token-1, write), "stale")
	p.want(p.exec(p.db.SQL, write), "token_required")
}

// Migration tools send one line at a time, or all of them at once.
func plainThroughADriver(p *shop) {
	d := p.dialect
	text := d.Plain(must(d.Schema()), must(d.TakeoverTimeout(patience)), must(d.ProtectBy(p.table, "tenant")), must(outbox.Schema(d)))
	db := must(sql.Open("mysql", strings.Replace(p.address("keeper"), "multiStatements=true", "multiStatements=false", 1)))
	defer db.Close()
	tx := must(db.BeginTx(p.ctx, nil))
	defer tx.Rollback()
	for line := range strings.Lines(text) {
		// Python's drivers give % a meaning, and goose does not look for the semicolon behind " --".
		if _, err := tx.ExecContext(p.ctx, line); err != nil || strings.Contains(line, "%") || strings.Contains(line, " --") {
			p.t.Fatalf("%v: %s", err, line)
		}
	}
	p.want(tx.Commit(), "")
	p.client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.level, p.database)
	p.wantFenced("@/1", 5, addToFirst)

	_, err := p.connect("keeper").ExecContext(p.ctx, text)
	p.want(err, "")
	p.wantFenced("@/1", 5, addToFirst)
}

func modestOwner(p *shop) {
	p.client("CREATE USER modest; GRANT ALL ON modest.* TO modest", "shop")
	if p.dialect == guard.MySQL {
		p.client("GRANT SELECT ON performance_schema.* TO modest", "shop")
	}
	for range 2 {
		p.setUpAs("modest", must(p.dialect.Protect(p.table)))
		p.wantFenced("@", 5, addToFirst)
	}
}

// While the set-up is repeated, a former holder and a client without the guard keep trying to write.
func busySetUp(p *shop) {
	p.ctx = p.t.Context() // two set-ups are slow on a busy machine
	protect := must(p.dialect.Protect(p.table))
	p.setUpAs("keeper", protect)
	p.want(p.do("@", 5), "")
	var done atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer done.Store(true)
	for writer, write := range map[string]func() error{
		"the former holder":            func() error { return p.do("@", 4, addToFirst) },
		"the client without the guard": func() error { return p.exec(p.db.SQL, "SET innodb_lock_wait_timeout = 1;"+addToFirst) },
	} {
		running.Go(func() {
			for !done.Load() {
				if write() == nil {
					p.t.Error(writer, "could write")
					return
				}
			}
		})
	}

	p.setUpAs("keeper", protect)

	done.Store(true)
	running.Wait()
	p.wantSum(0)
	p.wantFenced("@", 5, addToFirst)
}

// By default, a dump has the watermarks and the triggers, but no procedures.
func dumped(p *shop) {
	p.setUpAs("keeper", must(p.dialect.Protect(p.table)))
	p.want(p.do("@", 5, addToFirst), "")
	for _, routines := range []string{"--routines", "--skip-routines"} {
		program, flags := "mariadb-dump", []string{"--no-defaults", "-h", "127.0.0.1", "-P", strconv.Itoa(p.port), "-u", "root", "--single-transaction", routines}
		if p.dialect == guard.MySQL {
			program, flags = "mysqldump", append(flags, "--set-gtid-purged=OFF")
		}
		dump, err := exec.Command(databaseProgram(p.t, p.dialect, program), append(flags, p.database)...).Output()
		p.want(err, "")
		p.client("DROP DATABASE dumped; CREATE DATABASE dumped", "shop")
		p.client(string(dump), p.database)
		p.db.SQL = p.connect(p.level)
		if routines == "--routines" {
			p.client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.level, p.database)
		} else {
			p.want(p.exec(p.db.SQL, addToFirst), "fencepost_guarded does not exist")
			p.setUpAs("keeper")
		}
		p.want(p.do("@", 4), "stale")
		p.wantFenced("@", 5, addToFirst)
	}
}

func renamedTwice(p *shop) {
	p.protect("@", "tenant")
	p.want(p.do("@/1", 20), "")
	p.want(p.do("new@/1", 7), "")
	p.own("ALTER TABLE @ RENAME COLUMN tenant TO customer")
	p.protect("@", "customer")
	p.wantFenced("@/1", 20, "UPDATE @ SET n = 1 WHERE customer = 1")

	p.own("RENAME TABLE @ TO new@")
	p.want(p.exec(p.observer, "GRANT SELECT, UPDATE ON new@ TO "+p.level), "")
	p.protect("new@", "customer")
	p.want(p.do("new@/1", 19), "stale")
	p.wantFenced("new@/1", 21, "UPDATE new@ SET n = 2 WHERE customer = 1")
	p.want(p.do("@/1", 20), "stale")
	p.wantFenced("@/1", 21, "UPDATE new@ SET n = 3 WHERE customer = 1")

	p.own("ALTER TABLE new@ RENAME COLUMN customer TO client")
	if p.dialect == guard.MySQL {
		p.wantNoProtection("new@", "client", p.sql("add --unprotect @"))
		p.setUpAs("keeper", must(p.dialect.Unprotect(p.table)))
	}
	p.protect("new@", "client")
	p.want(p.do("new@/1", 20), "stale")
	p.wantFenced("@/1", 21, "UPDATE new@ SET n = 4 WHERE client = 1")
}

// Both tables have a watermark. Neither token may come back, under either name.
func protectedSwap(p *shop) {
	p.create("new@", "LIKE @; INSERT INTO new@ VALUES (1, 0)")
	p.protect("@", "")
	p.protect("new@", "")
	p.want(p.do("@", 20), "")
	p.want(p.db.Fence(p.ctx, p.sql("new@"), guard.Token{Lease: "backfill", Number: 3}), "")
	p.own("RENAME TABLE @ TO old@, new@ TO @")
	p.wantNoProtection("@", "", p.sql("protect old@ before @"))
	p.protect("old@", "")
	failure := map[guard.Dialect]string{guard.MariaDB: "different leases", guard.MySQL: "add --unprotect @"}[p.dialect]
	p.wantNoProtection("@", "", p.sql(failure))
	p.own("DELETE FROM fencepost_watermarks WHERE resource = 'new@'")
	p.want(p.do("new@", 3), "")
	if p.dialect == guard.MySQL {
		p.setUpAs("keeper", must(p.dialect.Unprotect(p.sql("new@"))), must(p.dialect.Unprotect(p.table)))
	}
	p.protect("@", "")
	for _, name := range []string{"@", "new@", "old@"} {
		p.want(p.do(name, 19), "stale")
		p.wantFenced(name, 20, addToFirst)
	}
	p.want(p.exec(p.observer, "DELETE FROM old@"), "token_required")
}
