package compat

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/orms"
)

// outcomes has a pattern for what each job of a program prints.
type outcomes struct {
	harmless map[string]string // on 0.4.0; on 0.3.0 and today, these jobs print "ok"
	late     map[string]string // on 0.4.0 and today
}

var pythonJobs = outcomes{
	harmless: map[string]string{"lease_per_item": "the later row is in public", "use": "can't fence 'USE", "worker": "LeaseLost"},
	late:     map[string]string{"late_item": "StaleToken", "late_use": "can't fence 'USE", "late_worker": "LeaseLost"},
}

var javaJobs = outcomes{
	harmless: map[string]string{
		"mail":       "not known to be fenced",
		"download":   "returns before its work is done",
		"callable":   "returns before its work is done",
		"record":     "ClassCastException",
		"catalog":    "can't be fenced",
		"searchPath": "timed out",
	},
	late: map[string]string{
		"lateFuture":     "stale_token",
		"lateDownload":   "returns before its work is done|LeaseLostException",
		"lateCallable":   "returns before its work is done|LeaseLostException",
		"lateRecord":     "LeaseLostException",
		"lateCatalog":    "can't be fenced",
		"lateSearchPath": "stale_token",
	},
}

// These programs worked with 0.3.0, and not with 0.4.0. A sampled run tries only today's code.
func TestCompatWithJobsFor030(t *testing.T) {
	t.Parallel()
	root := checkout.Root(t)
	tools := orms.NewTools(root, t.TempDir())
	trees := map[string]string{"today": root}
	if os.Getenv("SAMPLE_SEED") == "" {
		trees["0.3.0"] = extractTree(t, releases[2])
		trees["0.4.0"] = extractTree(t, releases[3])
	}
	postgres := dbserver.Start(t, guard.Postgres)
	mariadb := dbserver.Start(t, guard.MariaDB)
	for version, tree := range trees {
		run := func(t *testing.T, want outcomes, command ...string) {
			database := filepath.Base(t.Name()) + strings.ReplaceAll(version, ".", "")
			createJobTables(t, postgres, mariadb, database)
			node := tools.StartNode(t)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, command[0], command[1:]...)
			cmd.Args = append(cmd.Args, fmt.Sprint(postgres.Port), fmt.Sprint(mariadb.Port), database)
			cmd.Env = append(node.Environ(), "PYTHONPATH="+tree+"/client/python")

			want.check(t, version, output(t, cmd))

			for _, server := range []*dbserver.Server{postgres, mariadb} {
				rows := administer(t, server, "SELECT label FROM entries", database)
				if !strings.Contains(rows, "first") || version != "0.3.0" && strings.Contains(rows, "late") {
					t.Errorf("%s has these rows, want the first one, and no late one:\n%s", server.Dialect, rows)
				}
			}
		}
		t.Run(version+"/python", func(t *testing.T) { run(t, pythonJobs, tools.Python(t), "-B", "testdata/jobs/jobs.py") })
		t.Run(version+"/java", func(t *testing.T) {
			run(t, javaJobs, "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", compileJobs(t, tools, tree), "Jobs")
		})
		t.Run(version+"/pgx", func(t *testing.T) { buildWithOlderPgx(t, version, tree) })
	}
}

func (o outcomes) check(t *testing.T, version, printed string) {
	want := func(job, pattern string) {
		if !regexp.MustCompile("(?m)^" + job + ":.*(" + pattern + ")").MatchString(printed) {
			t.Errorf("the outcome of %s does not match %q", job, pattern)
		}
	}
	for job, pattern := range o.harmless {
		if version != "0.4.0" {
			pattern = " ok$"
		}
		want(job, pattern)
	}
	for job, pattern := range o.late {
		if version != "0.3.0" {
			want(job, pattern)
		}
	}
	t.Log(printed)
}

func administer(t *testing.T, server *dbserver.Server, text, database string) string {
	t.Helper()
	if server.IsMySQL() {
		return server.Client(text, database)
	}
	out, err := server.Pipe("postgres", database, text, "-v", "ON_ERROR_STOP=1")
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return out
}

func createJobTables(t *testing.T, postgres, mariadb *dbserver.Server, database string) {
	for _, server := range []*dbserver.Server{postgres, mariadb} {
		server.Client("CREATE DATABASE "+database, "")
		administer(t, server, "CREATE TABLE entries (id serial PRIMARY KEY, label text); INSERT INTO entries (label) VALUES ('first')", database)
		administer(t, server, server.Dialect.Script(must.Get(server.Dialect.Schema())), database)
	}
	administer(t, postgres, `CREATE SCHEMA north; CREATE TABLE north.entries (label text);
		CREATE TABLE orders (id int); CREATE TABLE north.orders (id int)`, database)
	for _, table := range []string{"public.orders", "north.orders"} {
		administer(t, postgres, guard.Postgres.Script(must.Get(guard.Postgres.Protect(table))), database)
	}
}

// compileJobs compiles Jobs.java together with a tree's starter, and returns the class path.
func compileJobs(t *testing.T, tools *orms.Tools, tree string) string {
	classes := t.TempDir()
	jars := tools.Jars(t, "scripts/tests/databases/compat/testdata/jobs/pom.xml")
	cmd := exec.Command("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-parameters", "-encoding", "UTF-8", "-cp", jars, "-d", classes)
	cmd.Args = append(cmd.Args, "testdata/jobs/Jobs.java")
	for _, module := range []string{"client", "jdbc", "shedlock", "spring-boot-starter"} {
		err := filepath.WalkDir(filepath.Join(tree, "client/java", module, "src/main/java/fencepost"), func(path string, _ fs.DirEntry, err error) error {
			if filepath.Ext(path) == ".java" {
				cmd.Args = append(cmd.Args, path)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	output(t, cmd)
	return classes + ":" + jars
}

// buildWithOlderPgx builds a module that has pgxmock, and imports our client. Today it needs the guide's line.
func buildWithOlderPgx(t *testing.T, version, tree string) {
	dir := t.TempDir()
	module := strings.TrimSpace(output(t, exec.Command("go", "list", "-C", tree, "-m")))
	source := fmt.Sprintf("package user\nimport _ %q\nimport _ %q\n", module+"/client", "github.com/pashagolub/pgxmock/v4")
	if err := os.WriteFile(filepath.Join(dir, "user.go"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	script := `go mod init example.com/user
		go mod edit -require=github.com/jackc/pgx/v5@v5.7.6 -require=github.com/pashagolub/pgxmock/v4@v4.9.0
		go mod edit -require="$0@v0.0.0" -replace="$0=$1"` + "\n"
	if version == "today" {
		script += strings.TrimPrefix(testdocs.Blocks(t, "docs/guide/go.md", "What an import raises", "console")[0].Text, "$ ")
	}
	cmd := exec.Command("sh", "-ec", script+"go mod tidy; go build", module, tree)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if version == "0.4.0" && !strings.Contains(string(out), "does not implement") || version != "0.4.0" && err != nil {
		t.Errorf("got %v, want a compiler's error only with 0.4.0:\n%s", err, out)
	}
}
