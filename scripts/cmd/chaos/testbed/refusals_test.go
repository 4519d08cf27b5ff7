//go:build linux

package testbed

import (
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

func TestASecureClusterMustRefuseStrangers(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts nodes")
	}
	t.Parallel()
	without := func(flags ...string) func(*Cluster) {
		return func(c *Cluster) {
			n := c.Nodes[0]
			for _, flag := range flags {
				at := slices.Index(n.Flags, flag)
				n.Flags = slices.Delete(n.Flags, at, at+2)
			}
		}
	}
	plainAPI := func(c *Cluster) {
		without("--tls-cert", "--tls-key", "--tls-ca")(c)
		c.launcher.TLS = nil
		c.Nodes[0].SetPeers(c.launcher.URLs())
	}
	for _, tt := range []struct {
		name   string
		weaken func(*Cluster)
		want   string // in the error; "": none
	}{
		{"secure", without(), ""},
		{"no permissions", without("--auth-file"), "without an auth token got status 200"},
		{"no TLS for Raft", without("--raft-tls-cert", "--raft-tls-key", "--raft-tls-ca"), "no TLS on the Raft port"},
		{"no TLS for the API", plainAPI, "without TLS got status 200"},
		{"the worker is an admin", func(c *Cluster) { c.Worker = c.Admin }, "a worker's backup got status 200"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c, err := NewCluster(Config{Bin: testtools.Program(t), Dir: t.TempDir(), Size: 1, Secure: true})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			tt.weaken(c)

			err = c.Start(t.Context())

			if tt.want == "" && err != nil {
				t.Fatal(err)
			}
			if tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
				t.Fatalf("got %v, want an error with %q", err, tt.want)
			}
		})
	}
}
