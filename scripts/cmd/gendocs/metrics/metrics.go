// Package metrics makes the reference page of the metrics from what a real node serves.
package metrics

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/markdown"
	"fencepost/scripts/testkit/nodes"
)

// Path is where the page belongs, from the top of the repository.
const Path = "docs/reference/metrics.md"

// Page starts a node of the program, and describes its metrics. Only Linux has all of them.
func Page(ctx context.Context, program string) (string, error) {
	scrape, err := scrapeLeader(ctx, program)
	if err != nil {
		return "", err
	}
	return describe(scrape), nil
}

// scrapeLeader returns the metrics of a node that has them all: it leads, uses TLS and has served a request.
func scrapeLeader(ctx context.Context, program string) (_ string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	cluster, err := nodes.New(nodes.Config{Program: program, Count: 1, TLS: true, Flags: nodes.StableFlags()})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	if err := cluster.Start(ctx); err != nil {
		return "", err
	}
	acquire := exec.CommandContext(ctx, program, "acquire", "db", "--ttl", "1m", "--timeout", "2m")
	acquire.Env = cluster.ClientEnv()
	if out, err := acquire.CombinedOutput(); err != nil {
		return "", fmt.Errorf("acquiring a lease: %w: %s", err, out)
	}
	scrape, err := cluster.Nodes[0].Get(ctx, "/metrics")
	return string(scrape), err
}

func describe(scrape string) string {
	p := markdown.New("Metrics", "scripts/cmd/gendocs/metrics")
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
	return p.String()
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
