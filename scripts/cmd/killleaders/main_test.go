package main

import (
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

// Each kill has a line with both leaders, the outage, and what became of leases and stale writes.
func TestP4_P7_KillLeaders(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), &out, testtools.Program(t), 0); err != nil {
		t.Fatalf("%v\n%s", err, out.String())
	}
	line := regexp.MustCompile(`(?m)^1 +(n[1-3]) +(n[1-3]) +[0-9.]+m?s +20 of 20 +20 of 20$`).FindStringSubmatch(out.String())
	if line == nil || line[1] == line[2] {
		t.Errorf("got %q, want a line with two leaders and 20 of 20 twice", out.String())
	}
}
