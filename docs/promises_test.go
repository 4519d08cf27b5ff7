// Package docs tests the documentation.
package docs

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const promises = 16

var (
	promise = regexp.MustCompile(`(?m)^###? (P\d+): .*`)
	// proof is a list item, which goes on in indented lines.
	proof  = regexp.MustCompile(`(?m)^- (Code|Tests|Planted bugs):((?:.|\n  )+)`)
	quoted = regexp.MustCompile("`([^`]+)`")
)

// The promises and their evidence are on two pages, under the same titles.
func TestEveryPromiseHasItsEvidence(t *testing.T) {
	titles := func(path string) []string {
		var found []string
		for _, heading := range promise.FindAllString(read(t, path), -1) {
			found = append(found, strings.TrimLeft(heading, "# "))
		}
		return found
	}
	got, want := titles("internals/evidence.md"), titles("reference/promises.md")
	if !slices.Equal(got, want) {
		t.Errorf("evidence.md has sections for %q, want %q", got, want)
	}
}

// evidence.md has a section for each promise, and the code, tests and planted bugs that
// a section names exist.
func TestPromisesNameWhatExists(t *testing.T) {
	page := read(t, "internals/evidence.md")
	starts := promise.FindAllStringSubmatchIndex(page, -1)
	if len(starts) != promises {
		t.Fatalf("%d promises have a section, want %d", len(starts), promises)
	}
	tests := functions(t, "..", "_test.go")
	for i, start := range starts {
		id, text := page[start[2]:start[3]], page[start[0]:]
		if i+1 < len(starts) {
			text = page[start[0]:starts[i+1][0]]
		}
		if want := fmt.Sprintf("P%d", i+1); id != want {
			t.Errorf("the section of %s is in the place of %s", id, want)
		}
		var kinds []string
		for _, m := range proof.FindAllStringSubmatch(text, -1) {
			kinds = append(kinds, m[1])
			var file string
			for _, q := range quoted.FindAllStringSubmatch(m[2], -1) {
				name, found := q[1], false
				switch {
				case m[1] == "Planted bugs":
					found = exists("../scripts/tests/planted/" + name + ".patch")
				case m[1] == "Tests":
					found = tests[name] || exists("../fsm/testdata/scripts/"+name)
				case strings.HasSuffix(name, ".go"):
					file, found = name, exists("../"+name)
				default:
					found = file != "" && functions(t, "../"+file, "")[name]
					name += " in " + file
				}
				if !found {
					t.Errorf("%s, %s: there is no %s", id, m[1], name)
				}
			}
		}
		if want := []string{"Code", "Tests", "Planted bugs"}; !slices.Equal(kinds, want) {
			t.Errorf("%s names its %q, want %q", id, kinds, want)
		}
	}
}

// functions are the names of those in the Go files below a path that end so.
func functions(t *testing.T, path, suffix string) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	err := filepath.WalkDir(path, func(path string, d fs.DirEntry, err error) error {
		if err == nil && isBuildOutput(d) {
			return fs.SkipDir
		}
		if err != nil || d.IsDir() || !strings.HasSuffix(path, suffix) {
			return err
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, d := range f.Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				names[f.Name.Name] = true
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
