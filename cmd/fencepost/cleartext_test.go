//go:build unix

package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/testca"
)

// It runs the program, because a client without a logger would write to the standard error of the process.
func TestACommandWarnsOfClearTextOnce(t *testing.T) {
	t.Parallel()
	node := workingNode(t).URL
	dir := t.TempDir()
	ca := testca.New(t)
	cert, key := ca.Issue(dir, "me", time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0))
	files := []string{"--tls-ca", ca.Write(dir), "--tls-cert", cert, "--tls-key", key}
	mixed := []string{"--endpoints", node + "," + strings.Replace(node, "http:", "https:", 1)}
	for _, settings := range [][]string{mixed, append(files, mixed...), append(files, "--endpoints", node)} {
		for _, args := range [][]string{{"leases"}, {"cluster", "status"}, {"lock", "jobs/a", "--", "true"}} {
			_, _, errs := cli.Run(t, "", slices.Concat(settings, args)...)
			if got := strings.Count(errs, "clear text") + strings.Count(errs, "not encrypted"); got != 1 {
				t.Errorf("%q with %q: got %d warnings, want 1: %s", args, settings, got, errs)
			}
		}
	}
}
