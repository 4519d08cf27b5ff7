package main

import (
	"crypto/tls"
	"os"
	"regexp"
	"testing"
	"time"

	"fencepost/scripts/testkit/testca"
)

// Every metric that the alerts, the dashboard and the documentation name is in the answer of a real node.
func TestMonitoredMetricsExist(t *testing.T) {
	t.Parallel()
	scrape := scrapeOfLeader(t)
	found := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^(?:# TYPE )?(\w+)`).FindAllStringSubmatch(scrape, -1) {
		found[m[1]] = true
	}
	for _, path := range []string{"../../deploy/alerts.yaml", "../../deploy/grafana.json", "../../docs/operations/runbook.md"} {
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
	ca, dir := testca.New(t), t.TempDir()
	authority := ca.Write(dir)
	cert, key := ca.Issue(dir, "n1", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1")
	c := startProcessesOn(t, 1, &tls.Config{RootCAs: pool(t, authority)}, func(*process) []string {
		return []string{"--tls-cert", cert, "--tls-key", key, "--tls-ca", authority}
	})
	c.mustDo("POST", "/v1/leases/db/acquire", `{"holder":"a","ttl_ms":60000}`)
	return string(c.get(c.nodes[0], "/metrics").raw)
}
