package testtools

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestARaceFailsTheRunButKeepsTheExitCode(t *testing.T) {
	if !Race() {
		t.Skip("needs -race")
	}
	DependOn(t, "testdata/racer")
	t.Setenv("GORACE", "") // restores what runTests sets

	err := runTests(func() int {
		out, err := exec.Command("go", "run", "-race", "./testdata/racer").CombinedOutput()
		if err != nil {
			t.Errorf("the program ended with %v, want exit code 0: %s", err, out)
		}
		return 0
	})

	if err == nil || !strings.Contains(err.Error(), "DATA RACE") {
		t.Errorf("got %v, want the program's report", err)
	}
}

func TestOnlyRaftsAddressRaceIsTolerated(t *testing.T) {
	const (
		rule  = "=================="
		known = `
WARNING: DATA RACE
Read at 0x00c0004cc288 by goroutine 518:
  github.com/hashicorp/raft.updateLastAppended()

Previous write at 0x00c0004cc288 by goroutine 104:
  github.com/hashicorp/raft.(*Raft).startStopReplication()
`
		logged = `
WARNING: DATA RACE
Read at 0x00c0008a0690 by goroutine 880:
  runtime.convT()
      runtime/iface.go:342 +0x0
  github.com/hashicorp/raft.(*Raft).pipelineSend()

Previous write at 0x00c0008a0690 by goroutine 132:
  github.com/hashicorp/raft.(*Raft).startStopReplication()
`
		crash = "\nThreadSanitizer: out of memory\n"
	)
	other := strings.Replace(known, "updateLastAppended", "appendStats", 1)
	ourRead := strings.Replace(logged, "runtime.convT", "fencepost/cluster/transport.appendInParts", 1)
	otherWrite := strings.Replace(logged, "startStopReplication", "leaderLoop", 1)
	for name, c := range map[string]struct {
		log  string
		want []string
	}{
		"the process was killed": {log: rule + known + rule + "\n"},
		"the process exited":     {log: rule + known + rule + "\nFound 1 data race(s)\n"},
		"another race follows":   {log: rule + known + rule + "\n" + rule + other + rule + "\nFound 2 data race(s)\n", want: []string{other}},
		"a failed append's log":  {log: logged},
		"a stale term's log":     {log: strings.Replace(logged, "pipelineSend", "handleStaleTerm", 1)},
		"a read in our code":     {log: ourRead, want: []string{ourRead}},
		"another write":          {log: otherWrite, want: []string{otherWrite}},
		"the detector failed":    {log: rule + known + rule + crash, want: []string{crash}},
	} {
		if got := unexpectedRaces(c.log); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
