//go:build suite

package compat

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"fencepost/scripts/testkit/poll"
)

// Old nodes stop only if they and the recovered node know that rule. Otherwise both clusters serve,
// until the old nodes are emptied.
func TestOldNodesBesideARecoveredNodeOfAnotherVersion(t *testing.T) {
	forEach(t, []*version{v090}, func(t *testing.T, v *version) {
		for _, versions := range [][2]*version{{v, current}, {current, v}} {
			old, recovered := versions[0], versions[1]
			t.Run("recovered by "+recovered.name, func(t *testing.T) {
				c := startCluster(t, old)
				rest, survivor := c.Nodes[:2], c.Nodes[2]
				c.Terminate(c.Nodes...)
				c.cli(recovered, "recover", "--data-dir", survivor.Dir, "--yes")
				survivor.Program = recovered.program

				c.Launch(survivor)
				c.AwaitReady(survivor)
				c.Launch(rest...)

				want := map[*version]string{v: "HINT: n3 is a member", current: "n3: its address answers as node n3 of another cluster"}[old]
				for _, n := range rest {
					poll.Succeeds(t, func() error {
						status, err := output(c.client(old.program, "cluster", "status", "--endpoints", n.URL()))
						if err == nil && !strings.Contains(status, want) {
							err = fmt.Errorf("no %q in:\n%s", want, status)
						}
						return err
					})
				}
				c.AwaitReady(c.Nodes...)

				c.Terminate(rest...)
				for _, n := range rest {
					must(t, os.RemoveAll(n.Dir))
				}
				c.start(old, rest...)
			})
		}
	})
}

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
