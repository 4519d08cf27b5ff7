package endtoend

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// historyCluster runs commands against real nodes that have permissions and take snapshots often.
type historyCluster struct {
	*nodes.TestCluster
	t *testing.T
}

func (c historyCluster) run(token string, at *nodes.Node, wantCode int, args ...string) string {
	c.t.Helper()
	code, stdout, stderr := cli.Run(c.t, "", append([]string{"--endpoints", at.URL(), "--auth-token", token, "--timeout", "2m"}, args...)...)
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
	write := func() { // a process for each write would take too long
		reply := c.API.Do("PUT", "/v1/kv/other/"+fence, "x", "Fencing-Token", fence, "Authorization", "Bearer "+token)
		nodes.Expect(c.t, "write", reply, http.StatusOK, "", "")
	}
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
	c := historyCluster{nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Permissions: true, Flags: flags}), t}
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
	c.run(jobs, n1, cli.ExitRefused, "kv", "put", "report", "late", "--token", a)
	c.run(jobs, n1, 0, "release", lease, "--token", b)
	c.run(jobs, n1, 0, "acquire", lease, "--holder", "batch-3", "--ttl", "1h")

	c.expect(c.run(jobs, n2, 0, "watch", "--prefix", "nightly", "--since", "1h", "--no-follow"),
		`(?s)granted.*expired.*granted.*refused +report .*of "batch-1", of lease nightly.*"batch-2" held lease nightly.*released.*granted`, "!warning")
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
	// The gap has a start only if the node had recorded an entry before it was killed.
	c.expect(c.whole(jobs, away, "history", lease, "--limit", "1"), "batch-3", "!batch-2 +2", "Gap: holders may be missing (from .* )?until .* --limit")
	c.expect(c.whole(jobs, away, "history", "never-used"), "No holder", "No refused write", "!Gap")
	c.expect(c.whole(leaseOnly, away, "history", lease), "batch-1.*not permitted", "!report")
	c.expect(c.whole(keyOnly, away, "history", "report"), "jobs +report", "!nightly|batch")
	c.expect(c.run(keyOnly, away, cli.ExitRefused, "history", lease), "forbidden")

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

func TestHistoryTellsEndsAndReasonsApart(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a node")
	}
	t.Parallel()
	c := historyCluster{nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Permissions: true, Flags: nodes.StableFlags()}), t}
	principal := func(name string, flags ...string) string {
		token, err := c.AddPrincipal(name, flags...)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	jobs, admin := principal("jobs", "--acquire", "", "--write", "", "--read", "", "--watch", ""), principal("boss", "--admin", "--acquire", "")
	keyReader, keyWatcher := principal("reader", "--read", "report"), principal("watcher", "--watch", "report")
	c.StartAll()
	n := c.Nodes[0]

	const lease = "db\u202e" // it would turn the rest of a line around
	var token string
	for _, turn := range []struct{ holder, by, endedBy string }{{"leaves", jobs, jobs}, {"admin", admin, admin}, {"stuck", jobs, admin}} {
		token = c.run(turn.by, n, 0, "acquire", lease, "--holder", turn.holder, "--ttl", "1h", "-o", "token")
		if turn.by == jobs {
			c.run(jobs, n, 0, "kv", "put", "report", "x", "--token", token)
		}
		c.run(turn.endedBy, n, 0, "release", lease, "--token", token)
	}
	c.run(jobs, n, cli.ExitRefused, "kv", "put", "report", "late", "--token", token)
	c.expect(c.run(jobs, n, 0, "history", lease), `leaves .* released\n`, `admin .* released\n`, `stuck .* forced\n`, "!\u202e")
	c.expect(c.run(jobs, n, 0, "watch", "--no-follow"), `refused +report .*"stuck", of lease db\\u202e`, "!\u202e")
	c.expect(c.run(keyWatcher, n, 0, "history", "report"), "stuck .* report")
	c.expect(c.run(keyReader, n, 0, "history", "report"), "jobs +report", "!stuck")

	own := c.run(jobs, n, 0, "acquire", "own", "--ttl", "1h", "-o", "token")
	c.run(jobs, n, cli.ExitRefused, "kv", "put", "report", "x", "--token", own)
	c.run(jobs, n, cli.ExitRefused, "kv", "put", "new", "x", "--token", own, "--lease", "other")
	c.expect(c.run(jobs, n, 0, "history", "own"), "report +the key belongs to another lease", "new +the token is of the wrong lease")
	if events, err := n.Get(t.Context(), "/v1/watch?follow=false&prefix=own&since=0001-01-01"); !strings.Contains(string(events), "granted") {
		t.Errorf("since the year 1: %s, %v", events, err)
	}

	for _, call := range [][2]string{{"LOCK", `{"ID":"1","Who":"leaves"}`}, {"UNLOCK", `{"ID":"1"}`}, {"LOCK", `{"ID":"2","Who":"stuck"}`}, {"UNLOCK", ""}} {
		req, err := http.NewRequestWithContext(t.Context(), call[0], n.URL()+"/tf/net", strings.NewReader(call[1]))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+jobs)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			t.Fatalf("%v: %s", call, resp.Status)
		}
	}
	c.expect(c.run(jobs, n, 0, "history", "tf/net"), `leaves .* released\n`, `stuck .* forced\n`)
}
