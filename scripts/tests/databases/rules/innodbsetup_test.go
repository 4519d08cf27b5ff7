package rules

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
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// innodbSetUps tests the ways in which the guard gets into MariaDB and MySQL, and stays there.
func innodbSetUps(t *testing.T, s shop.Store) {
	t.Run("plain SQL through a driver", func(t *testing.T) { plainThroughADriver(s.EmptyDatabase(t, "plain")) })
	t.Run("an owner with rights on one database", func(t *testing.T) { modestOwner(s.EmptyDatabase(t, "modest")) })
	t.Run("a dump", func(t *testing.T) { dumped(s.EmptyDatabase(t, "dumped")) })
	t.Run("a renamed table and column", func(t *testing.T) { renamedTwice(s.Shop(t, "patient")) })
	t.Run("a second name in Go", func(t *testing.T) { secondNameInGo(s.EmptyDatabase(t, "second_name")) })
	t.Run("a set-up beside jobs", func(t *testing.T) { busySetUp(s.EmptyDatabase(t, "busy")) })
	t.Run("a protected table takes another's place", func(t *testing.T) { protectedSwap(s.Shop(t, "patient")) })
}

// setUpAs runs the whole set-up, and lets the programs' user call the guard.
func setUpAs(p *shop.Shop, user string, more ...string) {
	p.T.Helper()
	if out, err := p.Pipe(user, p.Database, p.Dialect.Script(must.Get(p.Dialect.Schema()), strings.Join(more, ""))); err != nil {
		p.T.Fatalf("%v: %s", err, out)
	}
	p.Client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.Level, p.Database)
}

// wantFenced checks that the table needs the guard, and that the resource's watermark is token.
func wantFenced(p *shop.Shop, resource string, token uint64, write string) {
	p.T.Helper()
	p.Want(p.Do(resource, token, write), "")
	p.Want(p.Do(resource, token-1, write), "stale")
	p.Want(p.Exec(p.DB.SQL, write), "token_required")
}

// Migration tools send one line at a time, or all of them at once.
func plainThroughADriver(p *shop.Shop) {
	d := p.Dialect
	text := d.Plain(must.Get(d.Schema()), must.Get(d.TakeoverTimeout(dbserver.Patience)), must.Get(d.ProtectBy(p.Table, "tenant")), must.Get(outbox.Schema(d)))
	db := must.Get(sql.Open("mysql", strings.Replace(p.Address("keeper"), "multiStatements=true", "multiStatements=false", 1)))
	defer db.Close()
	tx := must.Get(db.BeginTx(p.Ctx, nil))
	defer tx.Rollback()
	for line := range strings.Lines(text) {
		// Python's drivers give % a meaning, and goose does not look for the semicolon behind " --".
		if _, err := tx.ExecContext(p.Ctx, line); err != nil || strings.Contains(line, "%") || strings.Contains(line, " --") {
			p.T.Fatalf("%v: %s", err, line)
		}
	}
	p.Want(tx.Commit(), "")
	p.Client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.Level, p.Database)
	wantFenced(p, "@/1", 5, shop.AddToFirst)

	_, err := p.Connect("keeper").ExecContext(p.Ctx, text)
	p.Want(err, "")
	wantFenced(p, "@/1", 5, shop.AddToFirst)
}

func modestOwner(p *shop.Shop) {
	p.Client("CREATE USER modest; GRANT ALL ON modest.* TO modest", "shop")
	if p.Dialect == guard.MySQL {
		p.Client("GRANT SELECT ON performance_schema.* TO modest", "shop")
	}
	for range 2 {
		setUpAs(p, "modest", must.Get(p.Dialect.Protect(p.Table)))
		wantFenced(p, "@", 5, shop.AddToFirst)
	}
}

// While the set-up is repeated, a former holder and a client without the guard keep trying to write.
func busySetUp(p *shop.Shop) {
	p.Ctx = p.T.Context() // two set-ups are slow on a busy machine
	protect := must.Get(p.Dialect.Protect(p.Table))
	setUpAs(p, "keeper", protect)
	p.Want(p.Do("@", 5), "")
	var done atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer done.Store(true)
	for writer, write := range map[string]func() error{
		"the former holder":            func() error { return p.Do("@", 4, shop.AddToFirst) },
		"the client without the guard": func() error { return p.Exec(p.DB.SQL, "SET innodb_lock_wait_timeout = 1;"+shop.AddToFirst) },
	} {
		running.Go(func() {
			for !done.Load() {
				if write() == nil {
					p.T.Error(writer, "could write")
					return
				}
			}
		})
	}

	setUpAs(p, "keeper", protect)

	done.Store(true)
	running.Wait()
	p.WantSum(0)
	wantFenced(p, "@", 5, shop.AddToFirst)
}

// By default, a dump has the watermarks and the triggers, but no procedures.
func dumped(p *shop.Shop) {
	setUpAs(p, "keeper", must.Get(p.Dialect.Protect(p.Table)))
	p.Want(p.Do("@", 5, shop.AddToFirst), "")
	for _, routines := range []string{"--routines", "--skip-routines"} {
		program, flags := "mariadb-dump", []string{"--no-defaults", "-h", "127.0.0.1", "-P", strconv.Itoa(p.Port), "-u", "root", "--single-transaction", routines}
		if p.Dialect == guard.MySQL {
			program, flags = "mysqldump", append(flags, "--set-gtid-purged=OFF")
		}
		dump, err := exec.Command(p.Program(program), append(flags, p.Database)...).Output()
		p.Want(err, "")
		p.Client("DROP DATABASE dumped; CREATE DATABASE dumped", "shop")
		p.Client(string(dump), p.Database)
		p.DB.SQL = p.Connect(p.Level)
		if routines == "--routines" {
			p.Client("GRANT EXECUTE ON PROCEDURE fencepost_guard TO "+p.Level, p.Database)
		} else {
			p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "fencepost_guarded does not exist")
			setUpAs(p, "keeper")
		}
		p.Want(p.Do("@", 4), "stale")
		wantFenced(p, "@", 5, shop.AddToFirst)
	}
}

func renamedTwice(p *shop.Shop) {
	p.Protect("@", "tenant")
	p.Want(p.Do("@/1", 20), "")
	p.Want(p.Do("new@/1", 7), "")
	p.Own("ALTER TABLE @ RENAME COLUMN tenant TO customer")
	p.Protect("@", "customer")
	wantFenced(p, "@/1", 20, "UPDATE @ SET n = 1 WHERE customer = 1")

	p.Own("RENAME TABLE @ TO new@")
	p.Want(p.Exec(p.Observer, "GRANT SELECT, UPDATE ON new@ TO "+p.Level), "")
	p.Protect("new@", "customer")
	p.Want(p.Do("new@/1", 19), "stale")
	wantFenced(p, "new@/1", 21, "UPDATE new@ SET n = 2 WHERE customer = 1")
	p.Want(p.Do("@/1", 20), "stale")
	wantFenced(p, "@/1", 21, "UPDATE new@ SET n = 3 WHERE customer = 1")

	p.Own("ALTER TABLE new@ RENAME COLUMN customer TO client")
	if p.Dialect == guard.MySQL {
		wantNoProtection(p, "new@", "client", p.SQL("add --unprotect @"))
		setUpAs(p, "keeper", must.Get(p.Dialect.Unprotect(p.Table)))
	}
	p.Protect("new@", "client")
	p.Want(p.Do("new@/1", 20), "stale")
	wantFenced(p, "@/1", 21, "UPDATE new@ SET n = 4 WHERE client = 1")
}

// Both tables have a watermark. Neither token may come back, under either name.
func protectedSwap(p *shop.Shop) {
	p.Create("new@", "LIKE @; INSERT INTO new@ VALUES (1, 0)")
	p.Protect("@", "")
	p.Protect("new@", "")
	p.Want(p.Do("@", 20), "")
	p.Want(p.DB.Fence(p.Ctx, p.SQL("new@"), guard.Token{Lease: "backfill", Number: 3}), "")
	p.Own("RENAME TABLE @ TO old@, new@ TO @")
	wantNoProtection(p, "@", "", p.SQL("protect old@ before @"))
	p.Protect("old@", "")
	failure := map[guard.Dialect]string{guard.MariaDB: "different leases", guard.MySQL: "add --unprotect @"}[p.Dialect]
	wantNoProtection(p, "@", "", p.SQL(failure))
	p.Own("DELETE FROM fencepost_watermarks WHERE resource = 'new@'")
	p.Want(p.Do("new@", 3), "")
	if p.Dialect == guard.MySQL {
		setUpAs(p, "keeper", must.Get(p.Dialect.Unprotect(p.SQL("new@"))), must.Get(p.Dialect.Unprotect(p.Table)))
	}
	p.Protect("@", "")
	for _, name := range []string{"@", "new@", "old@"} {
		p.Want(p.Do(name, 19), "stale")
		wantFenced(p, name, 20, shop.AddToFirst)
	}
	p.Want(p.Exec(p.Observer, "DELETE FROM old@"), "token_required")
}
