package endtoend

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// Nodes that start from deploy/fencepost.yaml, with the certificates of tls.md, form a cluster with TLS on both ports.
// Flags replace only the sample's names and addresses.
func TestTheSampleConfigurationHasTLS(t *testing.T) {
	t.Parallel()
	sample := checkout.Read(t, "deploy/fencepost.yaml")
	if strings.Contains(sample, "http://") {
		t.Error("the sample has a peer without TLS")
	}
	dir := t.TempDir()
	documentedCertificates(t, dir)
	code, token, errs := cli.Run(t, "", "auth", "add", "admin", "--admin", "--auth-file", filepath.Join(dir, "auth.yaml"))
	if code != 0 {
		t.Fatal(errs)
	}
	ca := filepath.Join(dir, "api-ca.crt")
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), ClientTLS: &tls.Config{RootCAs: pool(t, ca)}})
	for _, n := range c.Nodes {
		config := filepath.Join(dir, n.Name+".yaml")
		text := strings.NewReplacer("/etc/fencepost", dir, "n1", n.Name).Replace(sample)
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		n.Flags = append(n.Flags, "--config", config)
	}
	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	metrics := c.Nodes[0].Do("GET", "/metrics", "", "Authorization", "Bearer "+strings.TrimSpace(token))
	if !strings.Contains(string(metrics.Raw), `fencepost_certificate_expires_seconds{use="raft"}`) {
		t.Errorf("Raft has no certificate: %.200s", metrics.Raw)
	}
}
