package compat

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// A release has set up the database, and its table was renamed since. Today's SQL upgrades it or
// removes the guard at once. No watermark and no outbox row is lost on either way.
func TestCompatThroughRemoval(t *testing.T) {
	t.Parallel()
	setUps := map[string]releasedSetUp{releases[0]: firstSetUp}
	for _, commit := range sampleSince(1) {
		setUps[commit] = buildSetUp(t, commit)
	}
	for _, d := range dbserver.All {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := shop.NewStore(t, d)
			for commit, setUp := range setUps {
				if commit == releases[0] && d == guard.MySQL { // which 0.1.0 did not support
					continue
				}
				for way, upgrade := range map[string]bool{"upgraded": true, "directly": false} {
					name := fmt.Sprint(way, "_", commit[:7])
					t.Run(name, func(t *testing.T) { throughRemoval(s.EmptyDatabase(t, name), setUp, upgrade) })
				}
			}
		})
	}
}

func throughRemoval(p *shop.Shop, setUp releasedSetUp, upgrade bool) {
	p.DB.SQL = p.Connect("keeper")
	p.Create("by@", "(tenant int, n int); INSERT INTO by@ VALUES (1, 0)")
	text, byColumn := setUp(p)
	p.SetUp(text)
	for i, resource := range []string{"@", "by@/1", "mail/7 é"} {
		p.Want(p.Do(resource, uint64(20+i), fmt.Sprintf(`INSERT INTO fencepost_outbox (resource, sequence, id, lease, token, body, attempts, problem)
			VALUES ('%s', 1, 'id%d', 'payroll', 20, 'body', 2, 'timeout')`, resource, i)), "")
	}
	table := "@"
	if p.Dialect != guard.SQLite {
		table = "renamed@"
		p.Own("ALTER TABLE @ RENAME TO renamed@")
	}
	steps := []string{p.Removal("@", table, "by@")}
	if upgrade {
		steps = slices.Insert(steps, 0, must.Get(p.Dialect.Schema())+must.Get(outbox.Schema(p.Dialect)))
	}
	before := storedRows(p)

	for _, step := range steps {
		p.SetUp(step)
		if got := storedRows(p); got != before {
			p.T.Fatalf("the rows were\n%s\nand now are\n%s", before, got)
		}
	}

	p.WantNoCode()
	p.Want(p.Exec(p.DB.SQL, "UPDATE "+table+" SET n = 1", "UPDATE by@ SET n = 1"), "")
	p.SetUp(must.Get(p.Dialect.Schema()) + must.Get(outbox.Schema(p.Dialect)))
	p.Protect(table, "")
	if byColumn {
		p.Protect("by@", "tenant")
		p.Want(p.Exec(p.DB.SQL, "UPDATE by@ SET n = 2"), "token_required")
	}
	if got := storedRows(p); got != before {
		p.T.Fatalf("the rows were\n%s\nand after a new set-up are\n%s", before, got)
	}
	for _, resource := range []string{"@", table, "by@/1", "mail/7 é"} {
		p.Want(p.Do(resource, 19), "stale")
	}
	p.Want(p.Do("@", 20, "UPDATE "+table+" SET n = 2"), "")
	p.Want(p.Do("by@/1", 21, "UPDATE by@ SET n = 2"), "")
}

// storedRows prints the three watermarks and the three commands.
func storedRows(p *shop.Shop) string {
	p.T.Helper()
	rows, err := p.DB.SQL.QueryContext(p.Ctx, "SELECT resource, lease, token, '', 0 FROM "+p.GuardTable("watermarks")+
		" UNION ALL SELECT resource, lease, token, id, attempts FROM fencepost_outbox WHERE body = 'body' ORDER BY 1, 4")
	p.Want(err, "")
	defer rows.Close()
	var lines []string
	for rows.Next() {
		var v [5]string
		p.Want(rows.Scan(&v[0], &v[1], &v[2], &v[3], &v[4]), "")
		lines = append(lines, strings.Join(v[:], " "))
	}
	p.Want(rows.Err(), "")
	if len(lines) != 6 {
		p.T.Fatalf("got the rows %q, want 6", lines)
	}
	return strings.Join(lines, "\n")
}

// A releasedSetUp returns a release's SQL for the guard, the outbox and the shop's table.
// It also protects the table by@ by its column, if the release could do that.
type releasedSetUp func(*shop.Shop) (text string, byColumn bool)

func firstSetUp(p *shop.Shop) (string, bool) {
	file := string(p.Dialect) + ".sql"
	return released(p.T, "guard/schema/"+file) + released(p.T, "guard/outbox/schema/"+file) + releasedProtection(p, "@"), false
}

// extractSource returns a directory with the source of a release.
func extractSource(t *testing.T, commit string) string {
	dir := t.TempDir()
	output(t, exec.Command("git", "-C", "../../../..", "archive", "-o", dir+"/release.tar", commit))
	output(t, exec.Command("tar", "-C", dir, "-xf", dir+"/release.tar"))
	return dir
}

// buildSetUp builds printSetUp with the code of a release.
func buildSetUp(t *testing.T, commit string) releasedSetUp {
	dir := extractSource(t, commit)
	if err := os.WriteFile(filepath.Join(dir, "setup.go"), []byte(printSetUp), 0o600); err != nil {
		t.Fatal(err)
	}
	output(t, exec.Command("go", "build", "-C", dir, "-buildvcs=false", "-ldflags=-w", "-o", "setup", "setup.go"))
	return func(p *shop.Shop) (string, bool) {
		return output(p.T, exec.Command(dir+"/setup", string(p.Dialect), p.Table, p.SQL("by@"))), p.Dialect != guard.SQLite
	}
}

// Version 0.2.0 refused a cascade that changes no row, with triggers that an upgrade leaves in place.
// It knew a table only by the name that it had at that moment.
func TestCompatRepairsWithoutProtectingAgain(t *testing.T) {
	t.Parallel()
	p := shop.NewStore(t, guard.Postgres).EmptyDatabase(t, "repaired")
	p.Create("by@", "(tenant int PRIMARY KEY); INSERT INTO by@ VALUES (1), (2), (3); ALTER TABLE @ ADD FOREIGN KEY (tenant) REFERENCES by@ ON DELETE CASCADE")
	text, _ := buildSetUp(t, releases[1])(p)
	p.SetUp(text)
	p.Want(p.Do("by@/3", 20, "DELETE FROM by@ WHERE tenant = 3"), "token_required")
	p.Want(p.Do("@", 20), "")

	p.SetUp(must.Get(p.Dialect.Schema()))

	p.WantStatus("@ @ - on payroll 20", "by@ by@ tenant on - -")
	p.Own("ALTER TABLE by@ RENAME tenant TO customer")
	p.Want(p.Do("by@/3", 20, "DELETE FROM by@ WHERE customer = 3"), "")
	p.Want(p.Do("by@/1", 20, "DELETE FROM by@ WHERE customer = 1"), "token_required")
}
