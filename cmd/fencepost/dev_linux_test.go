package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestClosingTheTerminalStopsADevClusterAndRemovesItsData(t *testing.T) {
	t.Parallel()
	tmp := t.TempDir()
	cmd := exec.Command(testtools.Program(t), "dev", "--nodes", "1", "--port", fmt.Sprint(devPort(t)))
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp)
	p := &nodes.Process{Name: "dev", Log: filepath.Join(t.TempDir(), "log")}
	p.EndWith(t)
	if err := p.Launch(cmd, true); err != nil {
		t.Fatal(err)
	}
	poll.Eventually(t, "the cluster is up", func() bool {
		if !p.Running() {
			t.Fatalf("the process has ended: %v", p.ExitState())
		}
		return strings.Contains(p.Logs(), "Ctrl-C")
	})
	if err := p.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	if err := p.WaitExit(time.Minute); err != nil {
		t.Fatal(err)
	}
	left, err := os.ReadDir(tmp)
	if err != nil || len(left) > 0 || !p.ExitState().Success() {
		t.Errorf("it ended with %v, and left %v (%v)", p.ExitState(), left, err)
	}
}
