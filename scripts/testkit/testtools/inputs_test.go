package testtools

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

const cachedTest = `package testtools

import "testing"

func TestInputs(t *testing.T) {
	DependOn(t, "../scripts")
	if err := dependOnSources("..", "example/program"); err != nil {
		t.Fatal(err)
	}
}
`

func TestAChangedInputVoidsTheCachedResult(t *testing.T) {
	if testing.Short() {
		t.Skip("long: links a test several times")
	}
	inputs, err := os.ReadFile("inputs.go")
	if err != nil {
		t.Fatal(err)
	}
	root := t.TempDir()
	files := map[string]string{
		"go.mod":                 "module example\ngo 1.26\n",
		"program/main.go":        "package main\nimport _ \"example/library\"\nfunc main() {}\n",
		"library/library.go":     "package library\nimport _ \"embed\"\n//go:embed web/page.html\nvar Page string\n",
		"library/web/page.html":  "page\n",
		"scripts/nested/tool.sh": "true\n",
		"tests/inputs.go":        string(inputs),
		"tests/inputs_test.go":   cachedTest,
	}
	for name, text := range files {
		writeOldFile(t, filepath.Join(root, name), text)
	}
	isCached(t, root)
	for _, name := range []string{"program/main.go", "library/library.go", "library/web/page.html", "scripts/nested/tool.sh"} {
		if !isCached(t, root) {
			t.Fatal("the result is not cached, though nothing has changed")
		}
		writeOldFile(t, filepath.Join(root, name), files[name]+"\n")
		if isCached(t, root) {
			t.Errorf("the result is cached, though %s has changed", name)
		}
	}
}

// writeOldFile backdates the file, because Go caches no result whose inputs have just changed.
func writeOldFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	old := time.Now().Add(-time.Hour)
	if err := os.Chtimes(path, old, old); err != nil {
		t.Fatal(err)
	}
}

func isCached(t *testing.T, root string) bool {
	t.Helper()
	test := exec.Command("go", "test", "./tests")
	test.Dir = root
	// The caller's flags save compiling the standard library again, but -count would switch the cache off.
	flags := regexp.MustCompile(`-+count=\d+`).ReplaceAllString(os.Getenv("GOFLAGS"), "")
	test.Env = append(os.Environ(), "GOFLAGS="+flags, "GOWORK=off")
	out, err := test.CombinedOutput()
	if err != nil {
		t.Fatalf("go test: %v\n%s", err, out)
	}
	return strings.Contains(string(out), "(cached)")
}
