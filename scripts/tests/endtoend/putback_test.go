package endtoend

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// copyDirs replaces a directory beside each node's data directory, which is "", by a copy of another.
func copyDirs(c *nodes.TestCluster, from, to string) {
	c.T.Helper()
	for _, n := range c.Nodes {
		if err := os.RemoveAll(n.Dir + to); err != nil {
			c.T.Fatal(err)
		}
		if err := os.CopyFS(n.Dir+to, os.DirFS(n.Dir+from)); err != nil {
			c.T.Fatal(err)
		}
	}
}

// All data directories go back to an earlier state. Started as they are, the nodes issue old tokens
// again, and grant a lease that is held. After the manual's commands, they do neither.
func TestP1_P3_AfterVMSnapshotsWerePutBack(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts a cluster four times, and waits for a TTL")
	}
	t.Parallel()
	const ttl = 15 * time.Second // longer than the other steps take, so that the wait is needed
	lines := consoleLines(t, "docs/operations/recovery.md", "Steps")
	c := testtools.StartNodes(t, 3, "--disk-bound", "2m")
	c.AwaitHealthy()
	nodes.Expect(t, "write", c.API.Put("k", c.API.Acquire("earlier", time.Hour), "in the snapshot", "Fencing-Open", "true"), 200, "", "")
	c.API.AwaitKey(c.Nodes[2], "k", "in the snapshot")
	c.Kill(c.Nodes...)
	copyDirs(c, "", ".snapshot")

	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	for i := range 50 {
		c.API.Acquire(fmt.Sprint("later-", i), time.Second)
	}
	heldUntil := time.Now().Add(ttl) // as its holder counts
	last := c.API.Acquire("db", ttl)
	c.Kill(c.Nodes...)
	stopped := time.Now()

	copyDirs(c, ".snapshot", "")
	time.Sleep(ttl - time.Since(stopped)) // the manual's wait, which counts from when the last node stopped
	for _, line := range lines {
		if !strings.HasSuffix(line, "cluster status") { // which may fail during an election, and is polled below
			asWritten(c, line)
		}
	}
	token := c.API.Acquire("db", time.Minute)
	if early := time.Until(heldUntil); token <= last || early > 0 {
		t.Errorf("db is granted with token %d after %d, %s before its former holder gives it up", token, last, early)
	}
	if a := c.API.Put("k", last, "by the former holder"); a.Status != 412 {
		t.Errorf("the former holder's write: %s", a)
	}
	for _, n := range c.Nodes {
		c.API.AwaitKey(n, "k", "in the snapshot")
	}
	poll.Eventually(t, "three voters", func() bool {
		return strings.Contains(asWritten(c, "n3$ fencepost cluster status || true"), "OK: 3 of 3 voters are up")
	})

	c.Kill(c.Nodes...)
	copyDirs(c, ".snapshot", "")
	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	if again := c.API.Acquire("db", time.Minute); again > last {
		t.Errorf("without the procedure, token %d follows %d: the snapshots were not put back", again, last)
	}
}
