package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// The page lists what a real node serves. Only Linux has all metrics.
func TestReferenceOfMetrics(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, TLS: true})
	c.API.Acquire("db", time.Minute)
	scrape := string(c.Nodes[0].Do("GET", "/metrics", "").Raw)
	p := testdocs.New("Metrics", "cmd/fencepost/referencemetrics_linux_test.go")
	p.Text("Each node serves these at `/metrics`; see [monitoring](../operations/monitoring.md). " +
		"Metrics of the replicated state, such as grants and refused writes, are equal on all nodes: aggregate them with `max`, not `sum`. " +
		"No name of a lease, key or holder becomes a label.")
	p.Table("metric", "type", "labels", "meaning")
	for _, m := range regexp.MustCompile(`(?m)^# HELP (fencepost_\w+) (.*)\n# TYPE \w+ (\w+)\n((?:\w.*\n)+)`).FindAllStringSubmatch(scrape, -1) {
		name, help, kind, samples := m[1], m[2], m[3], m[4]
		if !strings.HasPrefix(name, "fencepost_raft_") { // which of those exist depends on what has happened
			p.Row("`"+name+"`", kind, describeLabels(samples), help)
		}
	}
	p.Text("Nodes also serve the standard `go_*` and `process_*` metrics, and those of hashicorp/raft as `fencepost_raft_*`. " +
		"Each of the latter appears once Raft has first measured it.")
	p.Check(t, "../../docs/reference/metrics.md")
}

// describeLabels names the labels of a metric's samples, and the values of "reason", which are fixed.
func describeLabels(samples string) string {
	var labels, reasons []string
	for _, m := range regexp.MustCompile(`(\w+)="([^"]*)"`).FindAllStringSubmatch(samples, -1) {
		if label := "`" + m[1] + "`"; m[1] == "reason" {
			reasons = append(reasons, m[2])
		} else if m[1] != "le" && !slices.Contains(labels, label) {
			labels = append(labels, label)
		}
	}
	if len(reasons) > 0 {
		labels = append(labels, "`reason` ("+strings.Join(reasons, ", ")+")")
	}
	return strings.Join(labels, ", ")
}
