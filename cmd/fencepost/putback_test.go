package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// copyDirs replaces a directory beside each node's data directory, which is "", by a copy of another.
func (c *processes) copyDirs(from, to string) {
	c.t.Helper()
	for _, n := range c.nodes {
		if err := os.RemoveAll(n.dir + to); err != nil {
			c.t.Fatal(err)
		}
		if err := os.CopyFS(n.dir+to, os.DirFS(n.dir+from)); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (c *processes) startAllAgain() {
	c.t.Helper()
	for _, n := range c.nodes {
		c.start(n)
	}
	c.awaitReady(c.nodes...)
}

// All data directories go back to an earlier state. Started as they are, the nodes issue old tokens
// again, and grant a lease that is held. After the manual's commands, they do neither.
func TestP1_P3_AfterVMSnapshotsWerePutBack(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts a cluster four times, and waits for a TTL")
	}
	t.Parallel()
	const ttl = 15 * time.Second // longer than the other steps take, so that the wait is needed
	lines := consoleLines(t, "../../docs/operations/recovery.md", "After VM snapshots were put back")
	c := startProcesses(t, 3, "--disk-bound", "2m")
	c.awaitMembers()
	expect(t, "write", c.put("k", c.mustAcquire("earlier", time.Hour), "in the snapshot", "Fencing-Open", "true"), 200, "", "")
	c.awaitKey(c.nodes[2], "k", "in the snapshot")
	c.kill(c.nodes...)
	c.copyDirs("", ".snapshot")

	c.startAllAgain()
	for i := range 50 {
		c.mustAcquire(fmt.Sprint("later-", i), time.Second)
	}
	heldUntil := time.Now().Add(ttl) // as its holder counts
	last := c.mustAcquire("db", ttl)
	c.kill(c.nodes...)
	stopped := time.Now()

	c.copyDirs(".snapshot", "")
	for _, line := range lines {
		// The manual counts the wait from when the last node stopped.
		c.asWritten(strings.Replace(line, "sleep 300", fmt.Sprintf("sleep %.1f", max(0, ttl-time.Since(stopped)).Seconds()+0.1), 1))
	}
	token := c.mustAcquire("db", time.Minute)
	if early := time.Until(heldUntil); token <= last || early > 0 {
		t.Errorf("db is granted with token %d after %d, %s before its former holder gives it up", token, last, early)
	}
	if a := c.put("k", last, "by the former holder"); a.status != 412 {
		t.Errorf("the former holder's write: %s", a)
	}
	for _, n := range c.nodes {
		c.awaitKey(n, "k", "in the snapshot")
	}
	poll.Eventually(t, "three voters", func() bool {
		return strings.Contains(c.asWritten("n3$ fencepost cluster status || true"), "OK: 3 of 3 voters are up")
	})

	c.kill(c.nodes...)
	c.copyDirs(".snapshot", "")
	c.startAllAgain()
	if again := c.mustAcquire("db", time.Minute); again > last {
		t.Errorf("without the procedure, token %d follows %d: the snapshots were not put back", again, last)
	}
}
