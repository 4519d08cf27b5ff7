// Package testdocs is for tests of the documentation. It checks that generated files are up to
// date, and finds the code blocks on a page.
package testdocs

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// WantUpToDate fails the test if a file differs from the text that its generator makes.
// The path is relative to the top of the repository.
func WantUpToDate(t *testing.T, path, generated string) {
	t.Helper()
	// Only the last element lacks a newline, so a shorter text differs at its end.
	got := strings.SplitAfter(checkout.Read(t, path), "\n")
	want := strings.SplitAfter(generated, "\n")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s:%d is out of date: run 'make docs'\n got: %q\nwant: %q", path, i+1, got[i], want[i])
		}
	}
}
