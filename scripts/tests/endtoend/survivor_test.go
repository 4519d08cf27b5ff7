package endtoend

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestTheSurvivorOfTwoEmptiedNodesPointsToRecovery(t *testing.T) {
	t.Parallel()
	for _, restarted := range []bool{false, true} { // after a restart, it doesn't know the members' names
		t.Run(fmt.Sprint("restarted=", restarted), func(t *testing.T) {
			t.Parallel()
			c := testtools.StartNodes(t, 3)
			survivor := c.Nodes[2]
			awaitProblem := func(want string) (status string) {
				poll.Eventually(t, want, func() bool {
					_, status, _ = cli.Run(t, "", "cluster", "status", "--endpoints", survivor.URL())
					return strings.Contains(status, want)
				})
				return status
			}
			c.Kill(c.Nodes[0], c.Nodes[1])
			if restarted {
				c.Kill(survivor)
				c.Launch(survivor)
			}

			deleteFiles(t, c.Nodes[0].Dir)
			c.Launch(c.Nodes[0])
			if status := awaitProblem("is node n1 with an empty data directory"); strings.Contains(status, "recovery") {
				t.Errorf("n2 is only down:\n%s", status)
			}

			deleteFiles(t, c.Nodes[1].Dir)
			c.Launch(c.Nodes[1])
			status := awaitProblem("2 of 3 voters run without their data (n1, n2)")
			if !strings.Contains(status, "docs/operations/recovery.md: writes that the surviving node doesn't have are lost") {
				t.Errorf("no page or no warning in:\n%s", status)
			}
			if strings.Contains(status, "start it") {
				t.Errorf("all nodes run:\n%s", status)
			}
			poll.Eventually(t, "an empty node points to the survivor", func() bool {
				_, status, _ := cli.Run(t, "", "cluster", "status", "--endpoints", c.Nodes[0].URL())
				return strings.Contains(status, "--endpoints "+survivor.URL())
			})
		})
	}
}

// n1 forms the cluster, but the others have a wrong address for it, and so stay empty.
func TestMembersThatHaveNotEnteredYetNeedNoRecovery(t *testing.T) {
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t)})
	wrong := c.URLs()
	wrong[0] = fmt.Sprint("http://127.0.0.1:", testtools.Ports(t, 1)[0])
	for _, n := range c.Nodes[1:] {
		n.SetPeers(wrong)
	}

	c.Launch(c.Nodes...)

	poll.Eventually(t, "n1 names both", func() bool {
		_, status, _ := cli.Run(t, "", "cluster", "status", "--endpoints", c.Nodes[0].URL())
		if strings.Contains(status, "recovery") {
			t.Fatal(status)
		}
		return strings.Count(status, "recorded Raft address") == 2
	})
}

func TestARestartedSurvivorGivesNoEmptyBackup(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	survivor := c.Nodes[2]
	c.API.Acquire("job", time.Hour)
	c.Kill(c.Nodes...)
	c.Launch(survivor)
	const advice = "its backup would be empty. Start the other nodes. Only if the data of a majority is gone for good"

	poll.Eventually(t, "the save fails with the advice", func() bool {
		code, _, stderr := cli.Run(t, "", "snapshot", "save", filepath.Join(t.TempDir(), "backup"), "--endpoints", survivor.URL(), "--timeout", "1s")
		return code != cli.ExitDone && strings.Contains(stderr, advice) && !strings.Contains(stderr, "consistency=stale")
	})
	nodes.Expect(t, "a stale backup", survivor.Do("GET", "/v1/snapshot?consistency=stale", ""), 503, "no_leader", "")

	c.Launch(c.Nodes[0])
	c.AwaitReady(survivor)
	c.Kill(c.Nodes[0])
	poll.Eventually(t, "it is alone again", func() bool { return survivor.Do("GET", "/readyz", "").Status == 503 })
	nodes.Expect(t, "a stale backup", survivor.Do("GET", "/v1/snapshot?consistency=stale", ""), 200, "", "")
}

func TestARestartedSurvivorGivesItsSnapshotAsAStaleBackup(t *testing.T) {
	t.Parallel()
	c := startCompacting(t)
	survivor := c.Nodes[2]
	cutLogs(c, c.API.Acquire("job", time.Hour), c.Nodes...)
	c.Kill(c.Nodes...)

	c.Launch(survivor)

	poll.Eventually(t, "a stale backup", func() bool { return survivor.Do("GET", "/v1/snapshot?consistency=stale", "").Status == 200 })
}
