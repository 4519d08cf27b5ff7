// Package docs tests the documentation.
package docs

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

var (
	promise = regexp.MustCompile(`(?m)^###? (P\d+): `)
	// promiseTest matches the numbers in a name such as TestP1_P5_Restore.
	promiseTest = regexp.MustCompile(`(?m)^func Test((?:P\d+_)+)`)
)

func TestEveryPromiseHasATestAndItsFiles(t *testing.T) {
	tested := map[string]bool{}
	for _, file := range sources(t) {
		if !strings.HasSuffix(file, "_test.go") {
			continue
		}
		for _, m := range promiseTest.FindAllStringSubmatch(read(t, file), -1) {
			for id := range strings.SplitSeq(m[1], "_") {
				tested[id] = true
			}
		}
	}
	promises := promise.FindAllStringSubmatch(read(t, "reference/promises.md"), -1)
	if len(promises) == 0 {
		t.Fatal("promises.md has no promise")
	}
	evidence := read(t, "internals/evidence.md")
	for _, m := range promises {
		id := m[1]
		if !tested[id] {
			t.Errorf("no test is named Test%s_…", id)
		}
		if !strings.Contains(evidence, "\n| "+id+" |") {
			t.Errorf("evidence.md does not name the main files of %s", id)
		}
	}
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
