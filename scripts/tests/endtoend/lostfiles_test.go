package endtoend

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

const filesAreGone = "files of its data directory are gone"

// startCompacting starts three nodes that cut their logs early.
func startCompacting(t *testing.T) *nodes.TestCluster {
	flags := append(nodes.StableFlags(), "--snapshot-entries", "400", "--trailing-entries", "256")
	return nodes.Start(t, nodes.Config{Program: testtools.Program(t), Flags: flags})
}

// cutLogs writes so much that a node which is down needs a snapshot, and waits until the others have one.
func cutLogs(c *nodes.TestCluster, token uint64, running ...*nodes.Node) {
	c.T.Helper()
	for range 800 {
		nodes.Expect(c.T, "write", c.API.Put("counter", token, "v"), 200, "", "")
	}
	isLate := func(path string) bool {
		var term, index int
		_, err := fmt.Sscanf(filepath.Base(filepath.Dir(path)), "%d-%d-", &term, &index)
		return err == nil && index > 400
	}
	for _, n := range running {
		poll.Eventually(c.T, n.Name+" has a late snapshot", func() bool { return slices.ContainsFunc(snapshotsOf(n), isLate) })
	}
}

func snapshotsOf(n *nodes.Node) []string {
	all, _ := filepath.Glob(filepath.Join(n.Dir, "snapshots", "*[0-9]", "state.bin")) // the pattern is valid
	return all
}

func deleteFiles(t *testing.T, pattern string) {
	t.Helper()
	paths, _ := filepath.Glob(pattern)
	if len(paths) == 0 {
		t.Fatalf("nothing matches %s", pattern)
	}
	for _, path := range paths {
		poll.Succeeds(t, func() error { return os.RemoveAll(path) }) // a node may be writing there
	}
}

// fillJournal writes more than the journal's present files take. It stops at the first failure.
func fillJournal(n *nodes.Node, token uint64) (acknowledged int) {
	value := strings.Repeat("v", 400<<10)
	for ; acknowledged < 60; acknowledged++ {
		if n.Do("PUT", "/v1/kv/large", value, "Fencing-Token", fmt.Sprint(token)).Status != 200 {
			break
		}
	}
	return acknowledged
}

func wantRestores(t *testing.T, backup, key, value string) {
	t.Helper()
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1})
	cli.JSON(t, new(wire.Restored), "snapshot", "restore", backup, "--yes", "--force", "--endpoints", c.Endpoints())
	if got := c.API.Do("GET", "/v1/kv/"+key, ""); string(got.Raw) != value {
		t.Errorf("after the restore: %s, want %q", got, value)
	}
}

func TestNodesReplaceTheirDeletedSnapshots(t *testing.T) {
	t.Parallel()
	c := startCompacting(t)
	leader, behind, third := c.Leader(), c.Followers()[0], c.Followers()[1]
	token := c.API.Acquire("job", time.Hour)
	c.Kill(behind)
	cutLogs(c, token, leader, third)

	deleteFiles(t, filepath.Join(leader.Dir, "snapshots"))
	deleteFiles(t, filepath.Join(third.Dir, "snapshots", "*", "state.bin"))
	c.Launch(behind)

	c.AwaitReady(behind)
	poll.Eventually(t, "the follower has a snapshot, too", func() bool { return len(snapshotsOf(third)) > 0 })
	awaitStatus(c, "", "OK: 3 of 3")
	c.Kill(third)
	nodes.Expect(t, "write", c.API.Put("k", token, "by two nodes"), 200, "", "")
	c.Kill(leader, behind)
	c.StartAll()
	wantHeld(c, "job", token)
}

func TestNodesWhoseFilesAreGoneSaySoAndGiveABackup(t *testing.T) {
	t.Parallel()
	c := startCompacting(t)
	token := c.API.Acquire("job", time.Hour)
	cutLogs(c, token, c.Nodes...)

	for _, n := range c.Nodes {
		deleteFiles(t, filepath.Join(n.Dir, "*")) // the snapshots go last
	}
	deleteFiles(t, c.Leader().Dir)

	for _, n := range c.Nodes {
		problem := "PROBLEM: " + n.Name + ": " + filesAreGone + " (node.json, raft.db, raft.journal*"
		awaitStatus(c, "", "ATTENTION: 3 of 3", problem, "). Don't restart any node, and save a backup now")
		poll.Eventually(t, "the log and the metric of "+n.Name+" say so", func() bool {
			scrape := string(n.Do("GET", "/metrics", "").Raw)
			return strings.Contains(n.Logs(), filesAreGone) && strings.Contains(scrape, `fencepost_member_problem{member="`+n.Name+`"} 1`)
		})
		if strings.Contains(n.Logs(), "taking another") {
			t.Errorf("%s has put a snapshot into a directory without a log", n.Name)
		}
	}
	if got := fillJournal(c.Leader(), token); got < 60 {
		t.Fatalf("only %d writes were acknowledged", got)
	}
	for _, n := range c.Nodes {
		nodes.Expect(t, "liveness", n.Do("GET", "/livez", ""), 200, "", "")
	}
	c.AwaitReady(c.Nodes...)
	nodes.Expect(t, "write", c.API.Put("k", token, "only in memory"), 200, "", "")
	backup := filepath.Join(t.TempDir(), "backup")
	cli.JSON(t, new(backupInfo), "snapshot", "save", backup, "--endpoints", c.Endpoints())
	c.Kill(c.Nodes...)
	wantRestores(t, backup, "k", "only in memory")
}

// Under systemd or in a container, a node may not be allowed to make its directory again.
func TestANodeThatCanMakeNoFileKeepsItsMemory(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1})
	n := c.Nodes[0]
	token := c.API.Acquire("job", time.Hour)
	nodes.Expect(t, "write", c.API.Put("k", token, "only in memory"), 200, "", "")
	deleteFiles(t, n.Dir)
	if err := os.Symlink(filepath.Join(t.TempDir(), "no", "such"), n.Dir); err != nil {
		t.Fatal(err)
	}

	if got := fillJournal(n, token); got == 60 {
		t.Fatal("the journal has found room")
	}

	poll.Eventually(t, "the status says so", func() bool {
		_, out, _ := cli.Run(t, "", "cluster", "status", "--endpoints", n.URL())
		return strings.Contains(out, filesAreGone)
	})
	download := n.Do("GET", "/v1/snapshot?consistency=stale", "")
	nodes.Expect(t, "backup", download, 200, "", "")
	backup := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(backup, download.Raw, 0o600); err != nil {
		t.Fatal(err)
	}
	wantRestores(t, backup, "k", "only in memory")
}

// These are the runbook's steps.
func TestOneWholeNodeRepairsThoseWhoseFilesAreGone(t *testing.T) {
	t.Parallel()
	c := startCompacting(t)
	token := c.API.Acquire("job", time.Hour)
	cutLogs(c, token, c.Nodes...)
	whole := c.Followers()[0]
	damaged := []*nodes.Node{c.Leader(), c.Followers()[1]}
	for _, n := range damaged {
		deleteFiles(t, filepath.Join(n.Dir, "*"))
		awaitStatus(c, "", n.Name+": "+filesAreGone)
	}

	if code, _, stderr := cli.Run(t, "", "cluster", "transfer", whole.Name, "--endpoints", c.Endpoints()); code != cli.ExitDone {
		t.Fatal(stderr)
	}
	for _, n := range damaged {
		c.Terminate(n)
		deleteFiles(t, n.Dir)
		c.Launch(n)
		c.AwaitHealthy()
	}

	awaitStatus(c, "", "OK: 3 of 3")
	wantHeld(c, "job", token)
}
