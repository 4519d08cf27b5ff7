package orms

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// example matches a whole program on a page: a block of code whose first line is a comment with its file's name.
var example = regexp.MustCompile("(?ms)^```\\w+\n((?:#|//) (\\w+\\.(?:py|mjs|go))\n.*?)^```\n")

// Guide runs the programs of docs/guide/orms.md on PostgreSQL. Each must pay order 7. Then it runs
// again, after a newer token has reached the database, and must fail without a change.
func Guide(t *testing.T, tools *Tools, server *Server) {
	page, err := os.ReadFile(filepath.Join(tools.root, "docs/guide/orms.md"))
	if err != nil {
		t.Fatal(err)
	}
	var languages []string
	for _, match := range example.FindAllStringSubmatch(string(page), -1) {
		source, name := match[1], match[2]
		languages = append(languages, filepath.Ext(name))
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runExample(t, tools, server, prepareExample(t, tools, name, source))
		})
	}
	for _, want := range []string{".py", ".mjs", ".go"} {
		if !slices.Contains(languages, want) {
			t.Errorf("the page has no program in a %s file", want)
		}
	}
}

func runExample(t *testing.T, tools *Tools, server *Server, command []string, env ...string) {
	node := tools.StartNode(t)
	db := server.newDatabase(t, tools, patient)
	db.exec(t, "CREATE TABLE orders (id int PRIMARY KEY, state text); INSERT INTO orders VALUES (7, 'new'); GRANT ALL ON orders TO app")
	run := func() (state string, output []byte, err error) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		cmd := exec.CommandContext(ctx, command[0], command[1:]...)
		cmd.Env = append(node.Environ(), "PYTHONPATH="+filepath.Join(tools.root, "client/python"), "DATABASE_URL="+db.postgresURL())
		cmd.Env = append(cmd.Env, env...)
		output, err = cmd.CombinedOutput()
		return column[string](t, db, "SELECT state FROM orders WHERE id = 7")[0], output, err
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

// prepareExample saves a program where it finds the ORMs, and returns the command that runs it.
func prepareExample(t *testing.T, tools *Tools, name, source string) []string {
	dir := t.TempDir()
	if filepath.Ext(name) == ".mjs" {
		dir = tools.NodeProject(t)
	}
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	switch filepath.Ext(name) {
	case ".py":
		return []string{tools.Python(t), path}
	case ".mjs":
		return []string{"node", path}
	}
	program := filepath.Join(dir, "example")
	build := exec.Command("go", "build", "-C", filepath.Join(tools.root, runners, "go"), "-buildvcs=false", "-ldflags=-w", "-o", program, path)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", name, err, out)
	}
	return []string{program}
}
