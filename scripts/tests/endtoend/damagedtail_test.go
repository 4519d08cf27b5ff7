package endtoend

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// changeJournal calls change with the journal file of a stopped node that has text, and the offset of that.
func changeJournal(t *testing.T, n *nodes.Node, text string, change func(file []byte, at int)) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(n.Dir, "raft.journal*")) // the pattern is valid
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
	t.Fatalf("the journal of %s does not have %q", n.Name, text)
}

const journalPage = 4096

// One node is down, the others acknowledge a grant and crash, and a bit of it flips on one of them.
// With the node that was down, that one would be a majority that has never heard of the grant.
func TestP9_AFlippedBitInTheLastGrantGivesNobodyTheLease(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	intact, damaged := c.Leader(), c.Follower()
	var absent *nodes.Node
	for _, n := range c.Nodes {
		if n != intact && n != damaged {
			absent = n
		}
	}
	c.Kill(absent)
	token := c.API.Acquire("the-last-grant", time.Hour)
	c.Kill(intact, damaged)
	changeJournal(t, damaged, "the-last-grant", func(file []byte, at int) {
		clear(file[(at/journalPage+1)*journalPage:]) // a slow test may have let a tick follow
		file[at] ^= 1
	})

	c.Launch(absent)
	if err := damaged.Launch(damaged.Command(), true); err != nil {
		t.Fatal(err)
	}
	poll.Eventually(t, "the damaged node exits or serves", func() bool { return !damaged.Running() || damaged.Do("GET", "/readyz", "").Status == 200 })
	const byB = `{"holder":"B","ttl_ms":60000}`
	if damaged.Running() {
		t.Fatalf("the damaged node serves, and B gets %s", c.API.Do("POST", "/v1/leases/the-last-grant/acquire", byB))
	}
	if !strings.Contains(damaged.Logs(), "its last record") || damaged.ExitState().Success() {
		t.Errorf("the damaged node ended with %v, and did not say why", damaged.ExitState())
	}
	for _, line := range []string{"fencepost debug log --data-dir /var/lib/fencepost", "cp -a /var/lib/fencepost /var/lib/fencepost.copy && fencepost recover --data-dir /var/lib/fencepost.copy"} {
		if out := asWritten(c, damaged.Name+"$ "+line); !strings.Contains(out, "was corrected") {
			t.Errorf("%s does not report the damage:\n%s", line, out)
		}
	}

	c.Launch(intact)
	if a := c.API.Do("POST", "/v1/leases/the-last-grant/acquire", byB); a.Status != 409 {
		t.Errorf("B gets %s", a)
	}
	nodes.Expect(t, "A's write", c.API.Put("k", token, "by A"), 200, "", "")
}

// The power fails on all nodes during an append, and each disk has other sectors of it.
func TestP9_ATornAppendOnEveryNodeNeedsNoOperator(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	token := c.API.Acquire("db", time.Hour)
	value := "torn:" + strings.Repeat("x", 2*journalPage)
	c.API.Put("k", token, value)
	for _, n := range c.Nodes {
		c.API.AwaitKey(n, "k", value)
	}
	c.Kill(c.Nodes...)
	for i, n := range c.Nodes {
		changeJournal(t, n, "torn:", func(file []byte, at int) {
			record := file[at/journalPage*journalPage:]
			clear(record[3*journalPage:])
			clear(record[i*7*512:][:512])
		})
		c.Launch(n)
	}
	c.AwaitReady(c.Nodes...)
	nodes.Expect(t, "a write", c.API.Put("k", token, "after"), 200, "", "")
	for _, n := range c.Nodes {
		if times := strings.Count(n.Logs(), "was dropped"); times != 1 {
			t.Errorf("%s has logged %d dropped records, want 1", n.Name, times)
		}
	}
}
