package orms

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdocs"
)

// filesOn returns the whole files on a page that have one of these extensions.
func filesOn(t *testing.T, page string, extensions ...string) (files []testdocs.Block) {
	t.Helper()
	for _, block := range testdocs.Blocks(t, page, "", "") {
		if slices.Contains(extensions, filepath.Ext(block.File())) {
			files = append(files, block)
		}
	}
	if len(files) == 0 {
		t.Fatalf("%s shows no file that ends in one of %q", page, extensions)
	}
	return files
}

// Guide runs the files on the adapters' pages, on PostgreSQL. Each program must pay order 7. Then it runs
// again, after a newer token has reached the database, and must fail without a change.
// A file with "test" in its name must pass, and leave the order paid. A file named "jobs" is only imported.
func Guide(t *testing.T, tools *Tools, server *Server) {
	t.Run("jdbc.md", func(t *testing.T) { jdbcGuide(t, tools, server) })
	t.Run("listener", func(t *testing.T) { listenerGuide(t, tools, server) })
	t.Run("excerpts", func(t *testing.T) { excerpts(t, tools, server) })
	for _, page := range []string{
		"docs/guide/sqlalchemy.md",
		"docs/guide/node-postgres.md",
		"docs/guide/go-sql.md",
	} {
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			for _, path := range saveExamples(t, tools, page) {
				t.Run(filepath.Base(path), func(t *testing.T) {
					t.Parallel()
					if strings.Contains(filepath.Base(path), "test") {
						runExampleTest(t, tools, server, testCommand(t, tools, path))
					} else {
						runExample(t, tools, server, programCommand(t, tools, path))
					}
				})
			}
		})
	}
}

// newShop creates the database that the pages assume.
func newShop(t *testing.T, tools *Tools, server *Server) *database {
	db := server.newDatabase(t, tools, patient)
	db.exec(t, "CREATE TABLE orders (id int PRIMARY KEY, state text); INSERT INTO orders VALUES (7, 'new'); GRANT ALL ON orders TO app")
	return db
}

// runInShop runs a command with the variables that the pages set, and returns the state of order 7.
func runInShop(t *testing.T, tools *Tools, db *database, command, env []string) (state string, output []byte, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), startPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = slices.Concat(env, []string{
		"PYTHONPATH=" + filepath.Join(tools.root, "client/python"),
		"DATABASE_URL=" + db.postgresURL(),
		"JDBC_URL=" + db.jdbcURL() + "?user=app",
	})
	output, err = cmd.CombinedOutput()
	return column[string](t, db, "SELECT state FROM orders WHERE id = 7")[0], output, err
}

func runExampleTest(t *testing.T, tools *Tools, server *Server, command []string) {
	db := newShop(t, tools, server)
	db.exec(t, "GRANT DELETE ON fencepost.watermarks TO app") // the reader's login owns the guard
	env := append(withoutFencepostSettings(), "FENCEPOST_BIN="+tools.Program(t))
	if state, output, err := runInShop(t, tools, db, command, env); err != nil || state != "paid" {
		t.Errorf("the order is %q, want it paid: %v\n%s", state, err, output)
	}
}

func runExample(t *testing.T, tools *Tools, server *Server, command []string, env ...string) {
	node := tools.StartNode(t)
	db := newShop(t, tools, server)
	run := func() (state string, output []byte, err error) {
		return runInShop(t, tools, db, command, append(node.Environ(), env...))
	}

	state, output, err := run()
	for attempt := 1; err != nil && attempt < 3; attempt++ { // a stall can outlast the default TTL
		t.Logf("attempt %d: %v\n%s", attempt, err, output)
		state, output, err = run()
	}
	if err != nil || state != "paid" {
		t.Fatalf("the order is %q, want it paid: %v\n%s", state, err, output)
	}

	db.exec(t, "UPDATE orders SET state = 'new'; UPDATE fencepost.watermarks SET token = token + 1000")
	if state, output, err := run(); err == nil || state != "new" {
		t.Errorf("with a stale token, the order is %q and the error %v; want no change, and a failure:\n%s", state, err, output)
	}
}

// saveExamples saves the files of a page, and returns the paths of those that can be run.
func saveExamples(t *testing.T, tools *Tools, page string) (paths []string) {
	dir := t.TempDir()
	for _, file := range filesOn(t, page, ".py", ".mjs", ".go") {
		path := saveExample(t, tools, dir, file.File(), file.Text)
		if !strings.HasPrefix(file.File(), "jobs.") {
			paths = append(paths, path)
		}
	}
	if len(paths) == 0 {
		t.Fatalf("%s has no program", page)
	}
	return paths
}

// saveExample saves a file in dir, or where Node finds the ORMs.
func saveExample(t *testing.T, tools *Tools, dir, name, source string) (path string) {
	if filepath.Ext(name) == ".mjs" {
		dir = tools.NodeProject(t)
	}
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// prepareExample saves a program, and returns the command that runs it.
func prepareExample(t *testing.T, tools *Tools, name, source string) []string {
	return programCommand(t, tools, saveExample(t, tools, t.TempDir(), name, source))
}

func programCommand(t *testing.T, tools *Tools, path string) []string {
	switch filepath.Ext(path) {
	case ".py":
		return []string{tools.Python(t), path}
	case ".mjs":
		return []string{"node", path}
	}
	return buildExample(t, tools, "build", path)
}

func testCommand(t *testing.T, tools *Tools, path string) []string {
	switch filepath.Ext(path) {
	case ".py":
		return []string{tools.Python(t), "-m", "pytest", "-p", "_fencepost_pytest", "--rootdir", filepath.Dir(path), path}
	case ".mjs":
		return []string{"node", "--test", path}
	}
	return buildExample(t, tools, "test", "-c", path, strings.TrimSuffix(path, "_test.go")+".go")
}

// buildExample runs "go build" or "go test" in the Go runner's module, and returns the command that runs the result.
func buildExample(t *testing.T, tools *Tools, verb string, args ...string) []string {
	program := filepath.Join(t.TempDir(), "example")
	build := exec.Command("go", verb, "-C", filepath.Join(tools.root, runners, "go"), "-buildvcs=false", "-ldflags=-w", "-o", program)
	build.Args = append(build.Args, args...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", args, err, out)
	}
	return []string{program}
}
