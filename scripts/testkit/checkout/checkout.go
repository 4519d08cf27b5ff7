// Package checkout gives tests the repository's files: to read, or as a copy in which they can run
// commands without touching the machine.
package checkout

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// Root returns the repository's top directory.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "scripts/testkit")); err == nil {
			return dir
		}
	}
	t.Fatal("the test does not run inside the repository")
	return ""
}

// Read returns the text of a file, whose path is relative to Root.
func Read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(Root(t), path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Version returns the version in cmd/fencepost/version.go, which all other files follow.
func Version(t *testing.T) string {
	t.Helper()
	m := regexp.MustCompile(`(?m)^const version = "(\d+\.\d+\.\d+(?:-dev)?)"$`).FindStringSubmatch(Read(t, "cmd/fencepost/version.go"))
	if m == nil {
		t.Fatal("cmd/fencepost/version.go has no version of the form 1.2.3 or 1.2.3-dev")
	}
	return m[1]
}

// builtByClients are the directories that the tools of the other languages fill, perhaps at this moment.
var builtByClients = []string{"node_modules", "dist", "target", "__pycache__", ".pytest_cache"}

// Copy copies what a clone would have into a temporary directory, and returns that.
func Copy(t *testing.T) string {
	t.Helper()
	root := Root(t)
	dir := filepath.Join(t.TempDir(), "fencepost")
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, _ := filepath.Rel(root, path)
		if name == ".git" || name == "bin" || name == ".cluster" || slices.Contains(builtByClients, d.Name()) {
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		if d.IsDir() {
			return os.MkdirAll(filepath.Join(dir, name), 0o700)
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, name), content, info.Mode())
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// Built is Copy with bin/fencepost in it. The test's package needs testtools.Main.
func Built(t *testing.T) string {
	t.Helper()
	testtools.Need(t, "bash", "curl", "make")
	dir := Copy(t)
	if err := os.Symlink(filepath.Dir(testtools.Program(t)), filepath.Join(dir, "bin")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Program returns the path of FENCEPOST_BIN, or else of a fencepost that it builds from the checkout.
// Unlike testtools.Program, it needs no TestMain.
func Program(t testing.TB) string {
	t.Helper()
	build := exec.Command(filepath.Join(Root(t), "scripts/test-program.sh"))
	build.Stderr = t.Output()
	path, err := build.Output()
	if err != nil {
		t.Fatalf("building fencepost: %v", err)
	}
	return strings.TrimSpace(string(path))
}
