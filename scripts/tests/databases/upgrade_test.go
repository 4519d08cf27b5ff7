//go:build compat

package databases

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
	run("../../..", "git", "archive", "-o", filepath.Join(dir, "source.tar"), previousCommit)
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
	for _, d := range all {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			p := previousShop(t, d, program)
			box := outbox.Outbox{DB: p.db}
			writes := map[string]string{p.table: addToFirst, p.sql("by@/1"): "UPDATE by@ SET n = n + 1", "mail/7 é": "SELECT 1"}
			c := p.begin("COMMIT") // outlives the upgrade
			work := func(accepted, token uint64) {
				for resource, write := range writes {
					if accepted > 0 {
						err := p.db.Fence(p.ctx, resource, payroll(accepted-1))
						if refused, ok := errors.AsType[*guard.RefusedError](err); !ok || refused.Accepted != payroll(accepted) {
							t.Fatalf("%s: got %v, want a refusal by token %d", resource, err, accepted)
						}
					}
					p.want(p.db.Do(p.ctx, resource, payroll(token), func(tx *sql.Tx) error {
						return box.Add(p.ctx, tx, resource, payroll(token), []byte("body"))
					}), "")
					for _, p.db.Concurrent = range []bool{true, false} {
						p.want(p.exec(c, "BEGIN", p.call(resource, token), write, "COMMIT"), "")
					}
					if d != guard.SQLite && strings.HasPrefix(write, "UPDATE") {
						p.want(p.exec(c, write), "token_required")
					}
				}
			}
			work(0, 10)
			work(10, 20)
			p.install(must(d.Schema()) + must(outbox.Schema(d)))
			work(20, 20)
			work(20, 30)
			p.protect("@", "")
			p.protect("by@", "tenant")
			work(30, 40)
			p.wantSum(2 * 5)
			if n := p.number(p.db.SQL, "SELECT sum(sequence) FROM fencepost_outbox"); n != len(writes)*(1+2+3+4+5) {
				t.Errorf("the outbox's sequence numbers add up to %d", n)
			}
		})
	}
}

// previousShop is a database that the program has set up, with a second table by@.
func previousShop(t *testing.T, d guard.Dialect, program string) *shop {
	s := newStore(t, d)
	if d == guard.Postgres {
		s.client("CREATE DATABASE previous OWNER keeper", "")
	} else if s.isMySQL() {
		s.client("CREATE DATABASE previous; GRANT ALL ON previous.* TO keeper", "")
	}
	p := s.shop(t, "previous")
	p.create("by@", "(tenant int PRIMARY KEY, n int NOT NULL); INSERT INTO by@ VALUES (1, 0)")
	p.install(string(must(exec.Command(program, string(d), p.table, p.sql("by@")).Output())))
	if d == guard.Postgres {
		p.own("GRANT ALL ON ALL TABLES IN SCHEMA public TO writers")
	} else if s.isMySQL() {
		for _, grant := range []string{"SELECT, INSERT, UPDATE, DELETE ON previous.*", "EXECUTE ON PROCEDURE fencepost_guard", "EXECUTE ON PROCEDURE fencepost_guard_concurrent"} {
			s.client("GRANT "+grant+" TO "+p.level, "previous")
		}
	}
	return p
}
