//go:build suite

package edges

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// awaitStatus returns the first output of 'cluster status' at a node that has all these texts.
func awaitStatus(t *testing.T, at *nodes.Node, wants ...string) (status string) {
	t.Helper()
	poll.Succeeds(t, func() error {
		status, _ = cli.RunAt(t, []*nodes.Node{at}, "cluster", "status")
		for _, want := range wants {
			if !strings.Contains(status, want) {
				return fmt.Errorf("no %q in:\n%s", want, status)
			}
		}
		return nil
	})
	return status
}

func TestEdgeTheStatusDoesNotTakeASilentNodeForAStoppedOne(t *testing.T) {
	t.Parallel()
	net := enterNetwork(t)
	if net == nil {
		return
	}
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Host: apiHost, HTTPPort: 7001, RaftPort: 7101, Flags: nodes.StableFlags()})
	leader, silent := c.Leader(), c.Follower()
	host := strings.TrimSuffix(silent.HTTP, ":7001")
	check := func(fault, want string) {
		t.Helper()
		status := awaitStatus(t, leader, "DEGRADED: 2 of 3 voters are up, not "+silent.Name, want)
		if strings.Contains(status, "Start it") || !strings.Contains(status, "large") {
			t.Errorf("%s: the status is misleading:\n%s", fault, status)
		}
	}

	// Heartbeats are smaller than this, and a node's description of itself is larger.
	const large = " meta length > 600"
	sent := net.Filter("ip saddr "+host+large, "drop")
	check("it can't send large packets", "PROBLEM: "+silent.Name)

	received := net.Filter("ip daddr "+host+large, "drop")
	if a := c.API.Put("large", c.API.Acquire("large", time.Hour), strings.Repeat("v", 4000)); a.Status != 200 {
		t.Fatalf("writing a large value: %s", a)
	}
	check("nor receive them", "HINT: "+silent.Name)
	sent.Remove()
	received.Remove()
	awaitAllServe(t, c)

	c.Pause(silent)
	check("it is paused", "HINT: "+silent.Name)
}

// useUpInodes fills a directory with empty files.
func useUpInodes(t *testing.T, dir string, limit int) {
	t.Helper()
	for i := range limit {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o600); errors.Is(err, syscall.ENOSPC) {
			return
		}
	}
	t.Fatal("the disk still has inodes")
}

func TestEdgeADiskWithoutInodesIsNotCalledFull(t *testing.T) {
	t.Parallel()
	if enterNetwork(t) == nil { // for its mount namespace
		return
	}
	const inodes = 64
	disk := t.TempDir()
	if err := syscall.Mount("small", disk, "tmpfs", 0, fmt.Sprint("size=2g,nr_inodes=", inodes)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Unmount(disk, syscall.MNT_DETACH) })
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: []string{"--disk-bound", "1h"}})
	n := c.Nodes[0]
	n.Dir = filepath.Join(disk, "data")
	c.StartAll()
	token := c.API.Acquire("filler", time.Hour)
	others := filepath.Join(disk, "others")
	if err := os.Mkdir(others, 0o700); err != nil {
		t.Fatal(err)
	}

	useUpInodes(t, others, inodes)
	_, _, started := cli.Run(t, "", "server", "--expect", "1", "--data-dir", filepath.Join(disk, "new"), "--http-addr", "127.0.0.1:7001")
	saved, _ := cli.RunAt(t, c.Nodes, "snapshot", "save", filepath.Join(disk, "backup"))
	n.Do("POST", "/v1/snapshot/restore", "a backup")
	var notReady error
	for written := 0; notReady == nil; written++ {
		if written > 200 {
			t.Fatal("the log needs no new file")
		}
		c.API.Put("filler", token, strings.Repeat("v", 256<<10))
		_, notReady = n.Get(t.Context(), "/readyz")
	}

	logged := func(message string) (line string) {
		poll.Eventually(t, "the node logs "+message, func() (found bool) {
			_, line, found = strings.Cut(n.Logs(), message)
			return found
		})
		line, _, _ = strings.Cut(line, "\n")
		return line
	}
	for where, said := range map[string]string{
		"/readyz":           notReady.Error(),
		"the status":        awaitStatus(t, n, "PROBLEM: n1"),
		"the log":           logged("the disk of the log"),
		"a failed snapshot": logged("taking a snapshot failed"),
		"a new node":        started,
		"snapshot save":     saved,
		"a restore":         logged("spool the backup"),
	} {
		t.Logf("%s: %s", where, said)
		if !strings.Contains(said, "inodes") || strings.Contains(said, "is full") {
			t.Errorf("%s is misleading", where)
		}
	}

	if err := os.RemoveAll(others); err != nil {
		t.Fatal(err)
	}
	c.AwaitReady(n)

	c.Terminate(n)
	useUpInodes(t, disk, inodes)
	c.Launch(n)
	if said := logged("fencepost: open snapshot store"); !strings.Contains(said, "inodes") {
		t.Errorf("a restart says only: %s", said)
	}
}
