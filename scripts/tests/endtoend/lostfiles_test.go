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
// It then restarts those with a higher threshold, so that no ordinary snapshot follows.
func cutLogs(c *nodes.TestCluster, token uint64, running ...*nodes.Node) {
	c.T.Helper()
	fillJournalFiles(c, token, 1) // entries in a file that is still in use are back after a restart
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
	c.Terminate(running...)
	for _, n := range running {
		n.Flags = append(n.Flags, "--snapshot-entries", "100000")
	}
	c.Launch(running...)
	c.AwaitReady(running...)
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

// writesPerFile of largeValue are more than a file of the journal takes.
const writesPerFile = 21

var largeValue = strings.Repeat("v", 400<<10)

func fillJournalFiles(c *nodes.TestCluster, token uint64, files int) {
	c.T.Helper()
	for range files * writesPerFile {
		nodes.Expect(c.T, "write", c.API.Put("large", token, largeValue), 200, "", "")
	}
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
	first, second, behind := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	token := c.API.Acquire("job", time.Hour)
	c.Kill(behind)
	cutLogs(c, token, first, second)

	deleteFiles(t, filepath.Join(first.Dir, "snapshots"))
	deleteFiles(t, filepath.Join(second.Dir, "snapshots", "*", "state.bin"))
	c.Launch(behind)

	c.AwaitReady(behind)
	poll.Eventually(t, "both have a snapshot", func() bool { return len(snapshotsOf(first)) > 0 && len(snapshotsOf(second)) > 0 })
	awaitStatus(c, "", "OK: 3 of 3")
	c.Kill(second)
	nodes.Expect(t, "write", c.API.Put("k", token, "by two nodes"), 200, "", "")
	c.Kill(first, behind)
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
		problem := "PROBLEM: " + n.Name + ": " + filesAreGone + " (node.json, raft.db, raft.journal*, the newest snapshot)"
		awaitStatus(c, "", "ATTENTION: 3 of 3", problem+". Don't restart any node, and save a backup now")
		poll.Eventually(t, "the log and the metric of "+n.Name+" say so", func() bool {
			scrape := string(n.Do("GET", "/metrics", "").Raw)
			return strings.Contains(n.Logs(), filesAreGone) && strings.Contains(scrape, `fencepost_member_problem{member="`+n.Name+`"} 1`)
		})
	}
	fillJournalFiles(c, token, 2)
	for range 2 { // a node measures its log each time that it considers a snapshot
		before := c.API.Metric(c.Nodes[0], "fencepost_log_entries")
		poll.Eventually(t, "the node has looked again", func() bool { return c.API.Metric(c.Nodes[0], "fencepost_log_entries") != before })
	}
	for _, n := range c.Nodes {
		if got := snapshotsOf(n); len(got) > 0 {
			t.Errorf("a snapshot in a directory without a log: %q", got)
		}
		nodes.Expect(t, "liveness", n.Do("GET", "/livez", ""), 200, "", "")
	}
	c.AwaitReady(c.Nodes...)
	nodes.Expect(t, "write", c.API.Put("k", token, "only in memory"), 200, "", "")
	backup := filepath.Join(t.TempDir(), "backup")
	cli.JSON(t, new(backupInfo), "snapshot", "save", backup, "--endpoints", c.Endpoints())
	c.Kill(c.Nodes...)
	wantRestores(t, backup, "k", "only in memory")
}

func truncateFiles(t *testing.T, n *nodes.Node) {
	t.Helper()
	for _, pattern := range []string{"raft.journal*", "snapshots/*/state.bin"} {
		paths, _ := filepath.Glob(filepath.Join(n.Dir, pattern))
		for _, path := range paths {
			if err := os.Truncate(path, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func downloadBackup(t *testing.T, n *nodes.Node) (path string) {
	t.Helper()
	download := n.Do("GET", "/v1/snapshot?consistency=stale", "")
	nodes.Expect(t, "backup", download, 200, "", "")
	path = filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(path, download.Raw, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// The leader keeps its files, or it would exit as in the next test.
func TestTruncatedFilesCountAsGone(t *testing.T) {
	t.Parallel()
	c := startCompacting(t)
	token := c.API.Acquire("job", time.Hour)
	cutLogs(c, token, c.Nodes...)
	followers := c.Followers()

	for _, n := range followers {
		truncateFiles(t, n)
	}
	fillJournalFiles(c, token, 2)

	for _, n := range followers {
		awaitStatus(c, "", "ATTENTION: 3 of 3", n.Name+": "+filesAreGone+" (raft.journal*, the newest snapshot)")
	}
}

// A leader's Raft reads the oldest entry every ten seconds. The last node has no quorum, so it never leads.
func TestLeadersWithTruncatedFilesExitAndTheLastNodeGivesABackup(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Flags: nodes.StableFlags()})
	token := c.API.Acquire("job", time.Hour)
	fillJournalFiles(c, token, 1) // the oldest entry leaves the memory
	nodes.Expect(t, "write", c.API.Put("k", token, "only in memory"), 200, "", "")
	for _, n := range c.Nodes {
		c.API.AwaitKey(n, "k", "only in memory")
		n.AllowExit()
	}

	for _, n := range c.Nodes {
		truncateFiles(t, n)
	}

	var running []*nodes.Node
	poll.Eventually(t, "two nodes have exited", func() bool {
		running = slices.DeleteFunc(slices.Clone(c.Nodes), func(n *nodes.Node) bool { return !n.Running() })
		return len(running) == 1
	})
	for _, n := range c.Nodes {
		if n != running[0] && !strings.Contains(n.Logs(), "the log cannot be read") {
			t.Errorf("%s has exited for another reason:\n%s", n.Name, n.LogTail())
		}
	}
	wantRestores(t, downloadBackup(t, running[0]), "k", "only in memory")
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

	for i := 0; n.Do("PUT", "/v1/kv/large", largeValue, "Fencing-Token", fmt.Sprint(token)).Status == 200; i++ {
		if i > 2*writesPerFile {
			t.Fatal("the journal has found room")
		}
	}

	poll.Eventually(t, "the status says so", func() bool {
		_, out, _ := cli.Run(t, "", "cluster", "status", "--endpoints", n.URL())
		return strings.Contains(out, filesAreGone)
	})
	wantRestores(t, downloadBackup(t, n), "k", "only in memory")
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
