package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// historyCluster runs commands against real nodes that have permissions and take snapshots often.
type historyCluster struct {
	*nodes.TestCluster
	t *testing.T
}

func (c historyCluster) run(token string, at *nodes.Node, wantCode int, args ...string) string {
	c.t.Helper()
	code, stdout, stderr := command(c.t, "", append([]string{"--endpoints", at.URL(), "--auth-token", token, "--timeout", "2m"}, args...)...)
	if code != wantCode {
		c.t.Fatalf("%v: exit code %d, want %d\n%s%s", args, code, wantCode, stdout, stderr)
	}
	return strings.TrimSpace(stdout + stderr)
}

func (c historyCluster) expect(got string, patterns ...string) {
	c.t.Helper()
	for _, p := range patterns {
		pattern, absent := strings.CutPrefix(p, "!")
		if regexp.MustCompile(pattern).MatchString(got) == absent {
			c.t.Errorf("want %s in\n%s", p, got)
		}
	}
}

// whole is the output of a command once it has no gap: other nodes, which fill gaps, may be slow to answer.
func (c historyCluster) whole(token string, at *nodes.Node, args ...string) (out string) {
	c.t.Helper()
	poll.Eventually(c.t, fmt.Sprint(args, " has no gap at ", at.Name), func() bool {
		out = c.run(token, at, 0, args...)
		return !strings.Contains(out, "no node that answered")
	})
	return out
}

// compact writes until the nodes have cut everything before from their logs.
func (c historyCluster) compact(token string, all ...*nodes.Node) {
	c.t.Helper()
	fence := c.run(token, all[0], 0, "acquire", fmt.Sprint("other/", time.Now().UnixNano()), "--ttl", "1h", "-o", "token")
	write := func() { c.run(token, all[0], 0, "kv", "put", "other/"+fence, "x", "--token", fence) }
	for range 300 { // more than a compaction leaves
		write()
	}
	for _, n := range all {
		taken := func() int { return strings.Count(n.Logs(), "took a snapshot") }
		before := taken()
		poll.Eventually(c.t, n.Name+" takes two more snapshots", func() bool { write(); return taken() >= before+2 })
	}
}

func TestHistoryLastsThroughSnapshotsAndRestarts(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for snapshots")
	}
	t.Parallel()
	flags := append(nodes.StableFlags(), "--snapshot-entries", "2", "--trailing-entries", "256", "--watch-history", "32", "--log-level", "debug")
	c := historyCluster{nodes.Prepare(t, nodes.Config{Program: build(t), Permissions: true, Flags: flags}), t}
	principal := func(name string, flags ...string) string {
		token, err := c.AddPrincipal(name, flags...)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	jobs := principal("jobs", "--acquire", "", "--write", "", "--read", "", "--watch", "")
	leaseOnly, keyOnly := principal("lease-only", "--read", "nightly"), principal("key-only", "--watch", "report")
	c.StartAll()
	n1, n2, away := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.Kill(away)

	const lease = "nightly 100%/ü?"
	a := c.run(jobs, n1, 0, "acquire", lease, "--holder", "batch-1", "--ttl", "1s", "-o", "token")
	b, _, _ := strings.Cut(c.run(jobs, n1, 0, "acquire", lease, "--holder", "batch-2", "--ttl", "1h", "--wait", "2m", "-o", "token"), "\n")
	c.run(jobs, n1, exitRefused, "kv", "put", "report", "late", "--token", a)
	c.run(jobs, n1, 0, "release", lease, "--token", b)
	c.run(jobs, n1, 0, "acquire", lease, "--holder", "batch-3", "--ttl", "1h")

	c.expect(c.run(jobs, n2, 0, "watch", "--prefix", "nightly", "--since", "1h", "--no-follow"),
		`(?s)granted.*expired.*granted.*refused +report .*of "batch-1", of lease nightly.*"batch-2" held it.*released.*granted`, "!warning")
	c.expect(c.run(keyOnly, n2, 0, "watch", "--prefix", "report", "--no-follow"), "refused +report", "!nightly|batch")

	c.compact(jobs, n1, n2)
	c.StartAll()
	c.run(jobs, away, 0, "history", lease) // it has caught up
	if !strings.Contains(away.Logs(), "Installed remote snapshot") {
		t.Fatal("the node that was away has needed no snapshot")
	}
	c.Kill(c.Nodes...)
	c.StartAll()
	whole := []string{
		`(?m)^` + a + ` +batch-1 +\d.* expired$`, `(?m)^` + b + ` +batch-2 +\d.* released$`, `batch-3 +\d.* held`,
		a + ` +batch-1 +nightly 100%/ü\? +jobs +report +the lease had ended`, "!Gap",
	}
	for _, n := range c.Nodes {
		c.expect(c.whole(jobs, n, "history", lease, "--since", "12h"), whole...)
	}
	c.expect(c.run(jobs, n1, 0, "watch", "--prefix", "nightly", "--since", "12h", "--no-follow"), "warning: events up to index .* are not kept", "!granted")
	c.expect(c.whole(jobs, away, "history", lease, "--limit", "1"), "batch-3", "!batch-2 +2", "Gap: holders may be missing until .* --limit")
	c.expect(c.whole(jobs, away, "history", "never-used"), "No holder", "No refused write", "!Gap")
	c.expect(c.whole(leaseOnly, away, "history", lease), "batch-1.*not permitted", "!report")
	c.expect(c.whole(keyOnly, away, "history", "report"), "jobs +report", "!nightly|batch")
	c.expect(c.run(keyOnly, away, exitRefused, "history", lease), "forbidden")

	var listed *wire.Refusals
	fp, err := client.New([]string{away.URL()}, client.WithBearerToken(jobs))
	if err != nil {
		t.Fatal(err)
	}
	defer fp.Close()
	poll.Eventually(t, "the list of refusals has no gap", func() bool {
		listed, err = fp.Refusals(t.Context(), "", client.Past{})
		return err == nil && len(listed.Gaps) == 0
	})
	if len(listed.Refusals) != 1 || listed.Refusals[0].WriterLease != lease {
		t.Errorf("the list of refusals is %+v", listed)
	}

	// The node that was away has only a snapshot of that time.
	c.Kill(n1, n2)
	c.expect(c.run(jobs, away, 0, "history", lease, "--stale"), "Gap: holders and refused writes may be missing", `batch-3 +- .* held`, "!batch-1")

	// A node doesn't depend on its history.
	dir := filepath.Join(n1.Dir, "history")
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir, []byte("in the way"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.StartAll()
	c.run(jobs, n1, 0, "acquire", "afterwards")
	c.expect(c.whole(jobs, n1, "history", lease), whole...)
	poll.Eventually(t, "the node says that it can't write its history", func() bool { return strings.Contains(n1.Logs(), "the history can't be written") })
}

func TestSinceIsChecked(t *testing.T) {
	for _, args := range [][]string{
		{"history", "db", "--since", "12"}, {"history", "db", "--since", "2999-01-01"}, {"history", "db", "--since", ""}, {"history"},
		{"watch", "--since", "1h", "--from", "3"},
	} {
		if code, _, stderr := command(t, "", args...); code != exitUsage {
			t.Errorf("%v: exit code %d: %s", args, code, stderr)
		}
	}
}
