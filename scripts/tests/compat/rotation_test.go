//go:build suite

package compat

import (
	"testing"

	"fencepost/scripts/testkit/poll"
)

// Released nodes reject the file, and go on with the old secret.
func TestASecretRotationThatBeginsBeforeTheUpgradeCutsNobodyOff(t *testing.T) {
	forEach(t, releases[:1], func(t *testing.T, v *version) {
		c := startCluster(t, v)
		c.cli(current, "auth", "rotate-secret", "--auth-file", c.AuthFile)
		wait := []string{"auth", "wait", "--auth-file", c.AuthFile}
		for _, n := range c.Nodes {
			if out, err := c.client(current.program, append(wait, "--timeout=1s")...).CombinedOutput(); err == nil {
				t.Fatalf("auth wait succeeds with released nodes: %s", out)
			}
			c.Terminate(n)
			c.start(current, n)
			for _, leader := range c.Nodes {
				c.transfer(leader)
				for _, asked := range c.Nodes {
					poll.Succeeds(c.t, func() error { _, err := c.get(asked, "/v1/leases"); return err })
				}
			}
		}
		c.cli(current, "auth", "rotate-secret", "--finish", "--auth-file", c.AuthFile)
		c.cli(current, wait...)
		c.awaitAll()
	})
}
