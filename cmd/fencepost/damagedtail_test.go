package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// changeJournal calls change with the journal file of a stopped node that has text, and the offset of that.
func changeJournal(t *testing.T, n *process, text string, change func(file []byte, at int)) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(n.dir, "raft.journal*")) // the pattern is valid
	for _, path := range paths {
		file, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if at := bytes.LastIndex(file, []byte(text)); at >= 0 {
			change(file, at)
			if err := os.WriteFile(path, file, 0o600); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("the journal of %s does not have %q", n.name, text)
}

const journalPage = 4096

// One node is down, the others acknowledge a grant and crash, and a bit of it flips on one of them.
// With the node that was down, that one would be a majority that has never heard of the grant.
func TestP9_AFlippedBitInTheLastGrantGivesNobodyTheLease(t *testing.T) {
	t.Parallel()
	c := startStable(t)
	intact, damaged := c.leader(), c.follower()
	var absent *process
	for _, n := range c.nodes {
		if n != intact && n != damaged {
			absent = n
		}
	}
	c.kill(absent)
	token := c.mustAcquire("the-last-grant", time.Hour)
	c.kill(intact, damaged)
	changeJournal(t, damaged, "the-last-grant", func(file []byte, at int) {
		clear(file[(at/journalPage+1)*journalPage:]) // a slow test may have let a tick follow
		file[at] ^= 1
	})

	c.start(absent)
	if err := damaged.Launch(exec.Command(c.bin, damaged.args...), true); err != nil {
		t.Fatal(err)
	}
	poll.Eventually(t, "the damaged node exits or serves", func() bool { return !damaged.running() || c.get(damaged, "/readyz").status == 200 })
	const byB = `{"holder":"B","ttl_ms":60000}`
	if damaged.running() {
		t.Fatalf("the damaged node serves, and B gets %s", c.mustDo("POST", "/v1/leases/the-last-grant/acquire", byB))
	}
	if !strings.Contains(damaged.Logs(), "its last record") || damaged.ExitState().Success() {
		t.Errorf("the damaged node ended with %v, and did not say why", damaged.ExitState())
	}
	for _, line := range []string{"fencepost debug log --data-dir /var/lib/fencepost", "cp -a /var/lib/fencepost /var/lib/fencepost.copy && fencepost recover --data-dir /var/lib/fencepost.copy"} {
		if out := c.asWritten(damaged.name + "$ " + line); !strings.Contains(out, "was corrected") {
			t.Errorf("%s does not report the damage:\n%s", line, out)
		}
	}

	c.start(intact)
	if a := c.mustDo("POST", "/v1/leases/the-last-grant/acquire", byB); a.status != 409 {
		t.Errorf("B gets %s", a)
	}
	expect(t, "A's write", c.put("k", token, "by A"), 200, "", "")
}

// The power fails on all nodes during an append, and each disk has other sectors of it.
func TestP9_ATornAppendOnEveryNodeNeedsNoOperator(t *testing.T) {
	t.Parallel()
	c := startStable(t)
	token := c.mustAcquire("db", time.Hour)
	value := "torn:" + strings.Repeat("x", 2*journalPage)
	c.put("k", token, value)
	for _, n := range c.nodes {
		c.awaitKey(n, "k", value)
	}
	c.kill(c.nodes...)
	for i, n := range c.nodes {
		changeJournal(t, n, "torn:", func(file []byte, at int) {
			record := file[at/journalPage*journalPage:]
			clear(record[3*journalPage:])
			clear(record[i*7*512:][:512])
		})
		c.start(n)
	}
	c.awaitReady(c.nodes...)
	expect(t, "a write", c.put("k", token, "after"), 200, "", "")
	for _, n := range c.nodes {
		if times := strings.Count(n.Logs(), "was dropped"); times != 1 {
			t.Errorf("%s has logged %d dropped records, want 1", n.name, times)
		}
	}
}
