package endtoend

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// Every metric that the alerts, the dashboard and the documentation name is in the answer of a real node.
func TestMonitoredMetricsExist(t *testing.T) {
	t.Parallel()
	scrape := scrapeOfLeader(t)
	if !strings.Contains(scrape, "\nfencepost_raft_peers 1\n") {
		t.Error("a single node does not count itself as Raft's one peer, so FencepostQuorumAtRisk would fire")
	}
	found := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^(?:# TYPE )?(\w+)`).FindAllStringSubmatch(scrape, -1) {
		found[m[1]] = true
	}
	for _, path := range []string{"../../../deploy/alerts.yaml", "../../../deploy/grafana.json", "../../../docs/operations/runbook.md"} {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		names := regexp.MustCompile(`\b(fencepost|process|go)_\w+`).FindAllString(string(text), -1)
		if len(names) == 0 {
			t.Errorf("%s names no metric", path)
		}
		for _, name := range names {
			if !found[name] {
				t.Errorf("%s names %s, which a node does not have", path, name)
			}
		}
	}
}

// scrapeOfLeader returns the metrics of a real node that has them all: it leads, uses TLS and has served a request.
func scrapeOfLeader(t *testing.T) string {
	t.Helper()
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, TLS: true})
	c.API.Do("POST", "/v1/leases/db/acquire", `{"holder":"a","ttl_ms":60000}`)
	return string(c.Nodes[0].Do("GET", "/metrics", "").Raw)
}

// What people watch is there: ours and Raft's, which come by a
// way that a build tag or a version can silently cut; and no name of a lease.
func TestMetricsOfARealNode(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	token := c.API.Acquire("secret-name", time.Minute)
	c.API.Put("k", token-1, "refused")
	text := string(c.Leader().Do("GET", "/metrics", "").Raw)
	for _, want := range []string{
		"fencepost_is_leader 1", "fencepost_has_leader 1", "fencepost_leases_held 1", "fencepost_grants_total 1",
		`fencepost_stale_writes_refused_total{reason="not_on_record"} 1`, "fencepost_commit_seconds_count",
		"fencepost_leader_changes_total", "fencepost_raft_apply", "fencepost_log_append_seconds_count", "fencepost_http_request_seconds_count",
		"fencepost_raft_commitTime", "fencepost_raft_fsm_enqueue", "fencepost_raft_leader_dispatchLog",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("/metrics has no %s", want)
		}
	}
	if strings.Contains(text, "secret-name") {
		t.Error("/metrics tells the name of a lease")
	}
	if t.Failed() {
		t.Log(text)
	}
}

// Raft updates these gauges only on a leader.
func TestAFormerLeaderReportsNoStaleGauges(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	former, next, removed := c.Leader(), c.Followers()[0], c.Followers()[1]
	c.API.Acquire("db", time.Minute)
	gauges := regexp.MustCompile(`(?m)^# TYPE fencepost_(raft_\w+|spare_voters) gauge$`)
	gaugesOf := func(n *nodes.Node) []string { return gauges.FindAllString(string(n.Do("GET", "/metrics", "").Raw), -1) }
	if got := gaugesOf(former); len(got) < 4 {
		t.Fatalf("the leader has only %q", got)
	}

	for _, args := range [][]string{{"transfer", next.Name}, {"remove", removed.Name}} {
		if code, _, stderr := cli.Run(t, "", append([]string{"cluster", "--endpoints", c.Endpoints()}, args...)...); code != cli.ExitDone {
			t.Fatal(stderr)
		}
	}

	if got := gaugesOf(former); len(got) > 0 {
		t.Errorf("the former leader still has %q", got)
	}
	poll.Eventually(t, "the leader counts two", func() bool { return c.API.Metric(next, "fencepost_raft_peers") == 2 })
}
