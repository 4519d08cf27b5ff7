package endtoend

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// consoleLines are the commands of a section of a document, as "host$ command".
func consoleLines(t *testing.T, file, section string) (lines []string) {
	t.Helper()
	for _, block := range testdocs.Blocks(t, file, section, "console") {
		lines = append(lines, strings.Split(strings.TrimSpace(block.Text), "\n")...)
	}
	return lines
}

// asWritten runs such a line on one of the processes. The service manager is this
// test, and its data directory is the one that documents name.
func asWritten(c *nodes.TestCluster, line string) (output string) {
	c.T.Helper()
	host, command, ok := strings.Cut(line, "$ ")
	var n *nodes.Node
	for _, p := range c.Nodes {
		if p.Name == host {
			n = p
		}
	}
	if !ok || n == nil {
		c.T.Fatalf("line %q is of no node", line)
	}
	switch command {
	case "systemctl stop fencepost":
		if n.Running() {
			c.Kill(n)
		}
		return ""
	case "systemctl start fencepost":
		c.Launch(n)
		c.AwaitReady(n)
		return ""
	}
	sh := exec.Command("sh", "-c", strings.ReplaceAll(command, "/var/lib/fencepost", n.Dir))
	sh.Env = append(os.Environ(), "PATH="+filepath.Dir(c.Program)+":"+os.Getenv("PATH"), "FENCEPOST_ENDPOINTS="+n.URL())
	sh.Stdin = strings.NewReader("yes\n")
	out, err := sh.CombinedOutput()
	if err != nil {
		c.T.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// The cluster goes on past the survivor, a resource outside remembers the greatest
// token, and the other two are lost. Recovered as docs/operations/recovery.md says, line by
// line: all new tokens are above all old ones, those that the survivor never saw
// too; old holders and old tokens are refused on every key; a former member that is not
// wiped gets in nowhere; wiped ones join, and any two of the three serve.
func TestP1_P5_RecoverFromASurvivorThatLagged(t *testing.T) {
	t.Parallel()
	lines := consoleLines(t, "docs/operations/recovery.md", "Steps")
	c := testtools.StartNodes(t, 3)
	lagged := c.Nodes[2]
	poll.Eventually(t, "the survivor knows all members", func() bool {
		raw := string(lagged.Do("GET", "/v1/cluster?consistency=stale", "").Raw)
		return strings.Contains(raw, `"n1"`) && strings.Contains(raw, `"n2"`) && strings.Contains(raw, `"n3"`)
	})
	known := c.API.Acquire("known", time.Hour)
	nodes.Expect(t, "write", c.API.Put("k", known, "before", "Fencing-Open", "true"), 200, "", "")
	c.API.AwaitKey(lagged, "k", "before")
	c.Kill(lagged)
	c.Leader() // of the two
	var old []uint64
	for i := 0; len(old) == 0 || old[len(old)-1] < 200; i++ {
		old = append(old, c.API.Acquire(fmt.Sprintf("lost-%d", i), time.Hour))
	}
	outside := old[len(old)-1] // a resource that checks tokens itself remembers it
	nodes.Expect(t, "write that will be lost", c.API.Put("k", outside, "acknowledged"), 200, "", "")
	nodes.Expect(t, "write that will be lost", c.API.Put("only-there", outside, "acknowledged"), 200, "", "")
	c.Kill(c.Nodes[0], c.Nodes[1])

	until := func(last string) (output string) {
		t.Helper()
		for len(lines) > 0 {
			line := lines[0]
			lines = lines[1:]
			output = asWritten(c, line)
			if strings.HasSuffix(line, last) {
				return output
			}
		}
		t.Fatalf("docs/operations/recovery.md has no more %q", last)
		return ""
	}
	said := until("fencepost recover --data-dir /var/lib/fencepost")
	for _, want := range []string{"recovered to", "is lost", "1h0m0s", "Wipe", "n1 and n2", "type \"yes\""} {
		if !strings.Contains(strings.ToLower(said), strings.ToLower(want)) {
			t.Errorf("it does not tell %q:\n%s", want, said)
		}
	}
	checkRecoveredLog(c, lagged)
	until("fencepost cluster status")
	poll.Eventually(t, "it is a cluster of one", func() bool { // which it writes down first
		out := asWritten(c, "n3$ fencepost cluster status")
		return strings.Contains(out, "OK: 1 of 1 voters are up") && strings.Contains(out, "leader n3")
	})
	nothingOldCounts(c, known, old, outside)
	formerMemberStaysOut(c, c.Nodes[0], lagged)

	out := until("fencepost cluster status")
	if len(lines) != 0 {
		t.Errorf("not run: %q", lines)
	}
	poll.Eventually(t, "three voters", func() bool {
		out = asWritten(c, "n3$ fencepost cluster status")
		return strings.Contains(out, "OK: 3 of 3 voters are up")
	})
	for _, gone := range c.Nodes {
		c.Kill(gone)
		l := c.Leader()
		if token := c.API.Acquire("without-"+gone.Name, time.Minute); token <= outside {
			t.Errorf("without %s, led by %s: token %d after %d", gone.Name, l.Name, token, outside)
		}
		c.Launch(gone)
		c.AwaitReady(c.Nodes...)
		poll.Eventually(t, "all are healthy again", func() bool {
			return strings.Contains(asWritten(c, "n3$ fencepost cluster status"), "OK: 3 of 3 voters are up")
		})
	}
}

// checkRecoveredLog reads the recovered directory as an operator would.
func checkRecoveredLog(c *nodes.TestCluster, n *nodes.Node) {
	c.T.Helper()
	out := asWritten(c, n.Name+"$ fencepost debug log --data-dir /var/lib/fencepost -o json")
	if !strings.Contains(out, `"snapshot":{"index":`) || strings.Contains(out, `"type"`) {
		c.T.Errorf("the log of the recovered directory is\n%s", out)
	}
}

// nothingOldCounts checks tokens and holders from before the recovery.
func nothingOldCounts(c *nodes.TestCluster, known uint64, old []uint64, outside uint64) {
	t := c.T
	t.Helper()
	if got := c.API.Do("GET", "/v1/kv/k", ""); string(got.Raw) != "before" {
		t.Errorf("k is %s", got)
	}
	renewed := c.API.Do("POST", "/v1/renew", fmt.Sprintf(`{"leases":[{"name":"known","token":%d},{"name":"lost-0","token":%d}]}`, known, old[0]))
	for _, r := range renewed.List("results") {
		if r["code"] != "lease_lost" || r["reason"] != "restored" {
			t.Errorf("an old holder's renewal: %v", r)
		}
	}
	if len(renewed.List("results")) != 2 {
		t.Errorf("renewals: %s", renewed)
	}
	// Its holder may go on for its TTL, so nobody else gets it.
	taken := c.API.Do("POST", "/v1/leases/known/acquire", `{"holder":"new"}`)
	if taken.Status != 409 || taken.Text("code") != "lease_held" || taken.Number("grace_ms") == 0 {
		t.Errorf("a lease that is kept for its old holder: %s", taken)
	}
	fresh := c.API.Acquire("lost-0", time.Hour)
	if fresh <= outside {
		t.Errorf("token %d after %d, which a resource outside remembers", fresh, outside)
	}
	for _, token := range append([]uint64{known, outside}, old...) {
		for _, key := range []string{"k", "only-there", "new"} {
			for _, guard := range []string{"latest", "held"} {
				a := c.API.Put(key, token, "late", "Fencing-Guard", guard)
				if a.Status != 412 || a.Text("code") != "stale_token" {
					t.Fatalf("old token %d on %s: %s", token, key, a)
				}
			}
		}
	}
	for _, key := range []string{"k", "only-there"} {
		nodes.Expect(t, "the new holder writes", c.API.Put(key, fresh, "after"), 200, "", "")
	}
}

// formerMemberStaysOut starts a former member that nobody has wiped.
// It may stop before it has opened a Raft connection, so the recovered node may have none to refuse.
func formerMemberStaysOut(c *nodes.TestCluster, former, recovered *nodes.Node) {
	t := c.T
	t.Helper()
	c.Launch(former)
	poll.Eventually(t, "the former member has stopped", func() bool {
		return strings.Contains(former.Logs(), replacedCause)
	})
	if nodes := recovered.Do("GET", "/v1/cluster", "").List("nodes"); len(nodes) != 1 {
		t.Errorf("the recovered cluster has %d members: %v", len(nodes), nodes)
	}
	if a := former.Do("GET", "/readyz", ""); a.Status == 200 {
		t.Errorf("the former member serves: %s", a)
	}
	c.Kill(former)
}
