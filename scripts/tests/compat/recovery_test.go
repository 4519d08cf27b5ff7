//go:build suite

package compat

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"fencepost/scripts/testkit/poll"
)

// The file that a release has written is proof, and its commands show the cause.
func TestReleasedCommandsAtANodeOfAReplacedCluster(t *testing.T) {
	forEach(t, []*version{v090}, func(t *testing.T, v *version) {
		c := startCluster(t, current)
		old, survivor := c.Nodes[0], c.Nodes[2]
		c.Terminate(c.Nodes...)
		c.cli(v, "recover", "--data-dir", survivor.Dir, "--yes")

		c.Launch(survivor, old)
		poll.Succeeds(t, func() error {
			_, body, err := c.answer(old, "/readyz", http.StatusServiceUnavailable)
			if err == nil && !strings.Contains(string(body), "has stopped serving") {
				err = fmt.Errorf("/readyz says %s", body)
			}
			return err
		})

		out, _ := c.client(v.program, "cluster", "status", "--endpoints", old.URL()).Output()
		status := string(out)
		if !strings.Contains(status, "Don't restart n1") || strings.Contains(status, "wipe") || strings.Contains(status, "remove") {
			t.Errorf("the status:\n%s", status)
		}
		if token := strings.TrimSpace(c.acquire(v, "job")); len(token) < 15 {
			t.Errorf("token %s is not of the new cluster", token)
		}
	})
}
