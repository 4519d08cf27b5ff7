package endtoend

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The two ways of the runbook's section "Old nodes have come back".

func awaitStopped(t *testing.T, old ...*nodes.Node) {
	t.Helper()
	for _, n := range old {
		poll.Eventually(t, n.Name+" has stopped", func() bool { return strings.Contains(n.Do("GET", "/readyz", "").Text("detail"), replacedCause) })
	}
}

// rehearse runs lines of "Rehearse a recovery" on n1, and returns the backup of the copy.
func rehearse(t *testing.T, c *nodes.TestCluster, lines []string) (backup string) {
	ports := testtools.Ports(t, 2)
	backup = filepath.Join(t.TempDir(), "copy.fp")
	here := strings.NewReplacer("7901", fmt.Sprint(ports[0]), "7902", fmt.Sprint(ports[1]), "copy.fp", backup)
	for _, line := range lines {
		line = here.Replace(line)
		if !strings.Contains(line, "fencepost server") {
			asWritten(c, line)
			continue
		}
		_, command, _ := strings.Cut(line, "$ ")
		sh := exec.Command("sh", "-c", "exec "+strings.ReplaceAll(command, "/var/lib/fencepost", c.Nodes[0].Dir))
		sh.Env = []string{"PATH=" + filepath.Dir(c.Program) + ":" + os.Getenv("PATH"), "FENCEPOST_CONFIG=/missing.yaml"}
		server := &nodes.Node{HTTP: fmt.Sprint("127.0.0.1:", ports[0])}
		server.Name = "the copy"
		server.Log = c.Nodes[0].Dir + ".copy.log"
		server.EndWith(t)
		if err := server.Launch(sh, false); err != nil {
			t.Fatal(err)
		}
		c.AwaitReady(server)
	}
	return backup
}

func TestADrillLeavesTheClusterWhole(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	token := c.API.Acquire("job", time.Hour)

	backup := rehearse(t, c, consoleLines(t, "docs/operations/recovery.md", "Rehearse a recovery"))

	wantServing(c, c.Nodes...)
	wantHeld(c, "job", token)
	cli.Expect(t, cli.ExitDone, "complete and undamaged", "snapshot", "inspect", backup)
}

func TestTheRunbookKeepsTheWritesOfOldNodes(t *testing.T) {
	t.Parallel()
	c := startCompacting(t)
	old, survivor := c.Nodes[0], c.Nodes[2]
	c.Kill(survivor)
	token := c.API.Acquire("job", time.Hour)
	cutLogs(c, token, c.Nodes[:2]...)
	nodes.Expect(t, "write", c.API.Put("late", token, "after the snapshot"), 200, "", "")
	c.API.AwaitKey(old, "late", "after the snapshot")
	c.Kill(c.Nodes[:2]...)
	recoverNode(t, survivor)
	c.Launch(survivor, old)
	c.AwaitReady(survivor)
	awaitStopped(t, old)
	nodes.Expect(t, "a stale backup", old.Do("GET", "/v1/snapshot?consistency=stale", ""), 503, "no_leader", "")

	lines := consoleLines(t, "docs/operations/recovery.md", "Rehearse a recovery")
	backup := rehearse(t, c, slices.DeleteFunc(lines, func(line string) bool { return line == "n1$ systemctl start fencepost" }))

	nodes.Expect(t, "the recovered cluster", survivor.Do("GET", "/v1/kv/late", ""), 404, "not_found", "")
	cli.Expect(t, cli.ExitDone, "", "snapshot", "restore", backup, "--force", "--yes", "--endpoints", survivor.URL())
	cli.Expect(t, cli.ExitDone, "after the snapshot", "kv", "get", "late", "--endpoints", survivor.URL())
}

func TestTheRunbookUndoesARecoveryBesideAHealthyMajority(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	old, mistaken := c.Nodes[:2], c.Nodes[2]
	c.Terminate(mistaken)
	nodes.Expect(t, "write", c.API.Put("old", c.API.Acquire("job", time.Hour), "kept"), 200, "", "")
	c.API.AwaitKey(old[0], "old", "kept")
	recoverNode(t, mistaken, "--above", fmt.Sprint(uint64(1)<<51)) // as by a clock that is far ahead
	c.Launch(mistaken)
	awaitStopped(t, old...)
	issued := c.API.Acquire("new", time.Hour)

	c.Terminate(old...)
	asWritten(c, "n3$ fencepost snapshot save "+filepath.Join(t.TempDir(), "new.fp"))
	index := regexp.MustCompile(`index (\d+)`).FindStringSubmatch(asWritten(c, "n3$ fencepost cluster status"))[1]
	swapped := strings.NewReplacer("n3$", "n1$", "n1$", "n3$", "fencepost recover", "fencepost recover --above "+index)
	for _, line := range consoleLines(t, "docs/operations/recovery.md", "Steps") {
		asWritten(c, swapped.Replace(line))
	}

	c.AwaitHealthy()
	cli.Expect(t, cli.ExitDone, "kept", "kv", "get", "old", "--endpoints", c.Endpoints())
	if token := c.API.Acquire("new", time.Hour); token <= issued {
		t.Errorf("token %d after %d", token, issued)
	}
}
