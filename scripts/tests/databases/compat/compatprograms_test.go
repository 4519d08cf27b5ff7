package compat

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// Programs of a release and of today take turns on one database, which the release has set up.
// They do so before, during and after the upgrade of its schema.
func TestCompatWithReleasedPrograms(t *testing.T) {
	t.Parallel()
	current := buildUser(t, ".")
	for _, commit := range sampleSince(1) { // the first has its own tests: it lacks much of what the program uses
		released := buildUser(t, extractRelease(t, commit))
		for _, d := range guard.Dialects() {
			t.Run(commit[:7]+"/"+string(d), func(t *testing.T) {
				t.Parallel()
				u := setUpWith(t, released, d)
				offered := publicSQL(u.shop)
				takeTurns := func() {
					t.Helper()
					u.work(current)
					u.work(released)
					u.wantProtected()
				}
				u.work(released)
				u.dispatch(released)
				takeTurns()
				u.dispatch(current)
				u.work(released)

				u.install(current, "schema")
				takeTurns()
				u.dispatch(current)

				u.protect(current)
				takeTurns()
				u.dispatch(released)

				wantPublicSQL(u.shop, offered)
				fresh := u.shop.EmptyDatabase(t, "fresh") // an upgrade may leave in place what today's SQL no longer creates
				fresh.SetUp(must.Get(d.Schema()) + must.Get(outbox.Schema(d)))
				wantPublicSQL(fresh, offered)
			})
		}
	}
}

func extractTree(t *testing.T, commit string) (root string) {
	t.Helper()
	root = t.TempDir()
	output(t, exec.Command("git", "-C", "../../../..", "archive", "-o", root+"/release.tar", commit))
	output(t, exec.Command("tar", "-C", root, "-xf", root+"/release.tar"))
	return root
}

// extractRelease returns this module of a release, with today's testdata/compatuser in it.
func extractRelease(t *testing.T, commit string) string {
	t.Helper()
	root := extractTree(t, commit)
	source := must.Get(os.ReadFile("testdata/compatuser/main.go"))
	modulePath := func(dir string) []byte { // 'make module' renames it
		return []byte(`"` + strings.TrimSpace(output(t, exec.Command("go", "list", "-C", dir, "-m"))) + "/")
	}
	source = bytes.ReplaceAll(source, modulePath("../../../.."), modulePath(root))
	dir := filepath.Join(root, "scripts/tests/databases")
	if _, err := os.Stat(dir); err != nil {
		dir = filepath.Join(root, "guard/databases") // up to 0.3.0
	}
	if err := os.MkdirAll(dir+"/testdata/compatuser", 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir+"/testdata/compatuser/main.go", source, 0o600); err != nil {
		t.Fatal(err)
	}
	// With other versions of these, SQLite would be compiled once more.
	versions := output(t, exec.Command("go", "list", "-m", "-f", "{{.Path}}@{{.Version}}", "modernc.org/sqlite", "modernc.org/libc",
		"golang.org/x/sys", "golang.org/x/sync", "golang.org/x/text", "github.com/dustin/go-humanize", "github.com/mattn/go-isatty"))
	output(t, exec.Command("go", append([]string{"get", "-C", dir}, strings.Fields(versions)...)...))
	return dir
}

func buildUser(t *testing.T, dir string) (program string) {
	t.Helper()
	program = filepath.Join(t.TempDir(), "compatuser")
	output(t, exec.Command("go", "build", "-C", dir, "-buildvcs=false", "-ldflags=-w", "-o", program, "./testdata/compatuser"))
	return program
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return string(out)
}

// An upgrade is a database that the programs share, and what it must contain.
type upgrade struct {
	shop       *shop.Shop
	works      int      // so far; it is also the last worker's token and the last command's sequence
	dispatches int      // so far; it is also the last dispatcher's token
	unsent     []string // the commands, as the program prints them
}

// setUpWith creates a database with the tables that the program uses, and has it set up the guard.
func setUpWith(t *testing.T, program string, d guard.Dialect) *upgrade {
	s := shop.NewStore(t, d)
	if s.IsMySQL() {
		s.Level = "read_committed" // the program must not take a deletion for done before its commit
	}
	switch {
	case d == guard.Postgres:
		s.Client("CREATE DATABASE released OWNER keeper", "")
	case s.IsMySQL():
		s.Client("CREATE DATABASE released; GRANT ALL ON released.* TO keeper", "")
	}
	p := s.Shop(t, "released")
	p.Create("ledger", "(n int NOT NULL); INSERT INTO ledger VALUES (0)")
	p.Create("tenants", "(tenant int PRIMARY KEY, n int NOT NULL); INSERT INTO tenants VALUES (1, 0)")
	u := &upgrade{shop: p}
	u.install(program, "schema")
	u.protect(program)
	switch {
	case d == guard.Postgres:
		p.Own("GRANT ALL ON ALL TABLES IN SCHEMA public TO writers")
	case s.IsMySQL(): // only here: the grants must outlast the upgrade
		s.Client(fmt.Sprintf(`GRANT SELECT, INSERT, UPDATE, DELETE ON released.* TO %s;
			GRANT EXECUTE ON PROCEDURE fencepost_guard TO %[1]s; GRANT EXECUTE ON PROCEDURE fencepost_guard_concurrent TO %[1]s`, p.Level), "released")
	}
	return u
}

func (u *upgrade) run(program string, args ...any) string {
	p := u.shop
	p.T.Helper()
	ctx, cancel := context.WithTimeout(p.T.Context(), dbserver.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, string(p.Dialect), dbserver.Drivers[p.Dialect], p.Address(p.Level))
	for _, arg := range args {
		cmd.Args = append(cmd.Args, fmt.Sprint(arg))
	}
	return output(p.T, cmd)
}

func (u *upgrade) wantOutput(want, program string, args ...any) {
	u.shop.T.Helper()
	if got := u.run(program, args...); got != want {
		u.shop.T.Fatalf("%v printed %q, want %q", args, got, want)
	}
}

// install runs the SQL that the program prints.
func (u *upgrade) install(program, what string) {
	p := u.shop
	p.T.Helper()
	if out, err := p.Pipe("keeper", p.Database, u.run(program, what)); err != nil {
		p.T.Fatalf("installing the %s: %v: %s", what, err, out)
	}
}

func (u *upgrade) protect(program string) {
	u.shop.T.Helper()
	if u.shop.Dialect != guard.SQLite {
		u.install(program, "protect")
	}
}

// work checks that the last worker's watermarks are there, and works with the next token.
func (u *upgrade) work(program string) {
	p := u.shop
	p.T.Helper()
	if u.works > 1 {
		u.wantOutput(fmt.Sprintln("stale: accepted", u.works), program, "work", u.works-1)
	}
	u.works++
	u.wantOutput("", program, "work", u.works)
	for _, table := range []string{"ledger", "tenants"} {
		if got := p.Number(p.DB.SQL, "SELECT n FROM "+table); got != u.works {
			p.T.Fatalf("%s was changed %d times, want %d", table, got, u.works)
		}
	}
	var key string
	p.Want(p.DB.SQL.QueryRowContext(p.Ctx, fmt.Sprint("SELECT id FROM fencepost_outbox WHERE sequence = ", u.works)).Scan(&key), "")
	u.unsent = append(u.unsent, fmt.Sprintf("ledger %d %s %[1]d %[3]q\n", u.works, key, fmt.Sprint("\x00é", u.works)))
}

// dispatch checks that each command is sent once, in order, with the key that it got when it was added.
func (u *upgrade) dispatch(program string) {
	u.shop.T.Helper()
	if u.dispatches > 1 {
		u.wantOutput(fmt.Sprintln("stale: accepted", u.dispatches), program, "dispatch", u.dispatches-1)
	}
	u.dispatches++
	u.wantOutput(strings.Join(u.unsent, ""), program, "dispatch", u.dispatches)
	u.unsent = nil
}

func (u *upgrade) wantProtected() {
	p := u.shop
	p.T.Helper()
	if p.Dialect == guard.SQLite {
		return
	}
	for _, table := range []string{"ledger", "tenants"} {
		p.Want(p.Exec(p.Connect(p.Level), "UPDATE "+table+" SET n = n + 1"), "token_required")
	}
}
