package repository

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// After 'make module' every import is found under the new name, and another module can import the client.
func TestModuleIsRenamedEverywhere(t *testing.T) {
	if testing.Short() {
		t.Skip("long: compiles a renamed copy of the sources")
	}
	t.Parallel()
	testtools.Need(t, "make", "bash", "perl", "gofmt")
	const name = "example.com/somebody/fencepost"
	dir := checkout.Copy(t)
	run := func(command ...string) string {
		t.Helper()
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOPROXY=off", "GOWORK=off")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%q: %v\n%s", command, err, out)
		}
		return string(out)
	}
	run("make", "module", "NAME="+name)
	for _, p := range strings.Fields(run("go", "list", "-test", "-deps", "./...")) {
		if strings.HasPrefix(p, "fencepost") {
			t.Errorf("%s has its old name", p)
		}
	}
	// These need modules that may not be there. Their own names and ours have changed.
	for file, want := range map[string]int{"scripts/tests/databases/go.mod": 3, "scripts/tests/browser/go.mod": 3, "scripts/peers/go.mod": 3, "integrations/go.mod": 1} {
		if text, err := os.ReadFile(filepath.Join(dir, file)); err != nil || strings.Count(string(text), name) != want {
			t.Errorf("%s: %v\n%s", file, err, text)
		}
	}
	if text, err := os.ReadFile(filepath.Join(dir, "docs/guide/integrations.md")); err != nil || strings.Contains(string(text), "=fencepost") {
		t.Errorf("the page about integrations has the old name: %v\n%s", err, text)
	}
	// The example on the page about Go, which still needs the replace until there is a release.
	script := filepath.Join(t.TempDir(), "example")
	example := testdocs.Blocks(t, filepath.Join(dir, "docs/guide/go.md"), "", "sh")[0]
	commands := strings.Replace(example.Text, "\ngo run .", "\ngo build .", 1)
	if err := os.WriteFile(script, []byte("set -e\n"+commands), 0o600); err != nil {
		t.Fatal(err)
	}
	run("bash", script)
	if deps, _ := os.ReadFile(filepath.Join(dir, "../mine/go.mod")); !strings.Contains(string(deps), "require "+name) {
		t.Errorf("the example's go.mod is %s", deps)
	}
}
