//go:build linux

package main

import (
	"strings"
	"testing"
	"time"

	"fencepost/scripts/cmd/chaos/faults"
	"fencepost/scripts/testkit/check"
)

func TestTheOutageTableJoinsTheRunsOfANemesis(t *testing.T) {
	n := &faults.Nemesis{Name: "hung-disk", What: "a disk hangs"}
	var out strings.Builder
	printOutages(&out, 5, []*faults.Nemesis{{Name: "kill-leader"}, n}, []*result{
		{nemesis: n, gaps: []time.Duration{7 * time.Second}, stall: 6 * time.Second},
		{nemesis: n, gaps: []time.Duration{time.Second, 5 * time.Second}, stall: time.Second},
	})
	if want := "---: |\n| hung-disk | a disk hangs | 3 | 5.00 s | 7.00 s | 6.00 s |\n\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("got %q, want it to end with %q", out.String(), want)
	}
}

func TestFindingsAreCut(t *testing.T) {
	v := &check.Verdict{Name: "x"}
	for range 10 {
		v.Find("f")
	}
	if got := text(v); !strings.HasSuffix(got, "and 7 more") {
		t.Errorf("got %q", got)
	}
}
