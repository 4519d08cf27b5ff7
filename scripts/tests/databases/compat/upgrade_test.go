package compat

import (
	"database/sql"
	"errors"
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

// previousCommit is the first released commit with all four dialects.
const previousCommit = "4c95def45b7accb5ace0c57e8cbc4cd50a6611da"

// printSetUp prints the schemas of a dialect, and protects one table as a whole and one by tenant.
const printSetUp = `package main

import (
	"fmt"
	"os"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

func emit(text string, err error) {
	if err != nil {
		panic(err)
	}
	fmt.Print(text)
}

func main() {
	d := guard.Dialect(os.Args[1])
	emit(d.Schema())
	emit(outbox.Schema(d))
	if d != guard.SQLite {
		emit(d.Protect(os.Args[2]))
		emit(d.ProtectBy(os.Args[3], "tenant"))
	}
}
`

// buildPreviousSetUp builds printSetUp with the code of previousCommit, whose SQL files are only templates.
func buildPreviousSetUp(t *testing.T) (program string) {
	dir := t.TempDir()
	run := func(in string, command ...string) {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Dir = in
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	run("../../../..", "git", "archive", "-o", filepath.Join(dir, "source.tar"), previousCommit)
	run(dir, "tar", "xf", "source.tar")
	if err := os.WriteFile(filepath.Join(dir, "setup.go"), []byte(printSetUp), 0o600); err != nil {
		t.Fatal(err)
	}
	run(dir, "go", "build", "-o", "setup", "setup.go")
	return filepath.Join(dir, "setup")
}

// The new code works on the schema of previousCommit. The new schema keeps its watermarks,
// outbox rows, triggers and grants, and a connection that has used the old one goes on.
func TestCompatWithThePreviousSchema(t *testing.T) {
	program := buildPreviousSetUp(t)
	for _, d := range dbserver.All {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			p := previousShop(t, d, program)
			box := outbox.Outbox{DB: p.DB}
			writes := map[string]string{p.Table: shop.AddToFirst, p.SQL("by@/1"): "UPDATE by@ SET n = n + 1", "mail/7 é": "SELECT 1"}
			c := p.Begin("COMMIT") // outlives the upgrade
			work := func(accepted, token uint64) {
				for resource, write := range writes {
					if accepted > 0 {
						err := p.DB.Fence(p.Ctx, resource, shop.Payroll(accepted-1))
						if refused, ok := errors.AsType[*guard.RefusedError](err); !ok || refused.Accepted != shop.Payroll(accepted) {
							t.Fatalf("%s: got %v, want a refusal by token %d", resource, err, accepted)
						}
					}
					p.Want(p.DB.Do(p.Ctx, resource, shop.Payroll(token), func(tx *sql.Tx) error {
						return box.Add(p.Ctx, tx, resource, shop.Payroll(token), []byte("body"))
					}), "")
					for _, p.DB.Concurrent = range []bool{true, false} {
						p.Want(p.Exec(c, "BEGIN", p.Call(resource, token), write, "COMMIT"), "")
					}
					if d != guard.SQLite && strings.HasPrefix(write, "UPDATE") {
						p.Want(p.Exec(c, write), "token_required")
					}
				}
			}
			work(0, 10)
			work(10, 20)
			install(p, must.Get(d.Schema())+must.Get(outbox.Schema(d)))
			work(20, 20)
			work(20, 30)
			p.Protect("@", "")
			p.Protect("by@", "tenant")
			work(30, 40)
			p.WantSum(2 * 5)
			if n := p.Number(p.DB.SQL, "SELECT sum(sequence) FROM fencepost_outbox"); n != len(writes)*(1+2+3+4+5) {
				t.Errorf("the outbox's sequence numbers add up to %d", n)
			}
		})
	}
}

// previousShop is a database that the program has set up, with a second table by@.
func previousShop(t *testing.T, d guard.Dialect, program string) *shop.Shop {
	s := shop.NewStore(t, d)
	if d == guard.Postgres {
		s.Client("CREATE DATABASE previous OWNER keeper", "")
	} else if s.IsMySQL() {
		s.Client("CREATE DATABASE previous; GRANT ALL ON previous.* TO keeper", "")
	}
	p := s.Shop(t, "previous")
	p.Create("by@", "(tenant int PRIMARY KEY, n int NOT NULL); INSERT INTO by@ VALUES (1, 0)")
	install(p, string(must.Get(exec.Command(program, string(d), p.Table, p.SQL("by@")).Output())))
	if d == guard.Postgres {
		p.Own("GRANT ALL ON ALL TABLES IN SCHEMA public TO writers")
	} else if s.IsMySQL() {
		for _, grant := range []string{"SELECT, INSERT, UPDATE, DELETE ON previous.*", "EXECUTE ON PROCEDURE fencepost_guard", "EXECUTE ON PROCEDURE fencepost_guard_concurrent"} {
			s.Client("GRANT "+grant+" TO "+p.Level, "previous")
		}
	}
	return p
}
