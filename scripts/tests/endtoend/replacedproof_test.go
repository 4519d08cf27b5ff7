package endtoend

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// What is no proof that a recovery has replaced a cluster, and stops nobody.

func copyDirectory(t testing.TB, from, to string) {
	t.Helper()
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// addDrill prepares a node at addresses of its own, with a recovered copy of one that is down.
func addDrill(c *nodes.TestCluster, of *nodes.Node) (drill *nodes.Node, clusterID string) {
	c.T.Helper()
	drill, err := c.Add()
	if err != nil {
		c.T.Fatal(err)
	}
	c.Forget(drill)
	drill.Name = of.Name
	copyDirectory(c.T, of.Dir, drill.Dir)
	clusterID, _ = recoverNode(c.T, drill)
	return drill, clusterID
}

// awaitProblem waits until a node's status has a problem with this text, and returns the status.
func awaitProblem(c *nodes.TestCluster, at *nodes.Node, want string) (status string) {
	c.T.Helper()
	poll.Succeeds(c.T, func() error {
		status, _ = asAdmin(c, []*nodes.Node{at}, "cluster", "status")
		if !strings.Contains(status, want) {
			return fmt.Errorf("no %q in:\n%s", want, status)
		}
		return nil
	})
	return status
}

func wantServing(c *nodes.TestCluster, running ...*nodes.Node) {
	c.T.Helper()
	c.AwaitReady(running...)
	for _, n := range running {
		// A node without a leader also logs the problems of the others.
		if strings.Contains(n.Logs(), "node "+n.Name+" "+replacedCause) {
			c.T.Errorf("%s has stopped", n.Name)
		}
	}
}

func TestADrillAtOtherAddressesStopsNobody(t *testing.T) {
	t.Parallel()
	for _, advertises := range []string{"its own addresses", "those of the node", "the node's Raft address"} {
		t.Run("advertising "+advertises, func(t *testing.T) {
			t.Parallel()
			c := nodes.Start(t, secureConfig(t, 3))
			original := c.Nodes[2]
			c.API.Put("k", c.API.Acquire("job", time.Hour), "v")
			c.API.AwaitKey(c.Nodes[0], "k", "v") // it has all records
			c.Terminate(c.Nodes...)
			drill, drillCluster := addDrill(c, original)
			switch advertises {
			case "those of the node":
				drill.Flags = append(drill.Flags, "--advertise-http", original.HTTP, "--advertise-raft", original.Raft)
			case "the node's Raft address":
				drill.Flags = append(drill.Flags, "--advertise-raft", original.Raft)
			}
			if advertises != "the node's Raft address" { // these need no stored URLs to be told from the node
				forgetMembers(t, c.Nodes[0])
			}
			for _, n := range c.Nodes {
				n.SetPeers(append(c.URLs(), drill.URL()))
			}

			c.Launch(drill, c.Nodes[0]) // without a leader, it asks every URL
			awaitProblem(c, c.Nodes[0], drill.URL()+", which is node n3 of another cluster, "+drillCluster)
			c.Launch(c.Nodes[1])
			c.AwaitReady(c.Nodes[:2]...)
			c.Kill(c.Nodes[1]) // now with the members' records
			awaitProblem(c, c.Nodes[0], drill.URL()+", which is node n3 of another cluster, "+drillCluster)

			c.StartAll()
			wantServing(c, c.Nodes...)
		})
	}
}

// The snapshots still have the member's former address.
func TestADrillAtAFormerAddressStopsNobody(t *testing.T) {
	t.Parallel()
	config := secureConfig(t, 3)
	config.Flags = append(config.Flags, "--snapshot-entries", "20")
	c := nodes.Start(t, config)
	moved, restarted := c.Nodes[2], c.Nodes[0]
	token := c.API.Acquire("job", time.Hour)
	poll.Eventually(t, "a snapshot", func() bool {
		c.API.Put("k", token, "v")
		return len(snapshotsOf(restarted)) > 0
	})
	c.Terminate(c.Nodes...)
	drill, drillCluster := addDrill(c, moved)
	drill.HTTP, moved.HTTP = moved.HTTP, drill.HTTP
	drill.Flags = append(drill.Flags, "--advertise-raft", moved.Raft)
	for _, n := range c.Nodes {
		n.Flags = append(n.Flags, "--snapshot-entries", "100000")
	}
	c.StartAll()
	c.API.Put("k", token, "moved")
	c.API.AwaitKey(restarted, "k", "moved")
	c.Terminate(c.Nodes...)

	c.Launch(drill)
	for range 2 { // a run without a leader must not bring the former address back
		c.Launch(restarted)
		awaitProblem(c, restarted, drill.URL()+", which is node n3 of another cluster, "+drillCluster)
		c.Terminate(restarted)
	}

	c.StartAll()
	wantServing(c, c.Nodes...)
}

func TestARemovedNodeThatIsRecoveredStopsNobody(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, secureConfig(t, 3))
	removed, rest := c.Nodes[2], c.Nodes[:2]
	if out, code := asAdmin(c, rest, "cluster", "remove", removed.Name); code != cli.ExitDone {
		t.Fatal(out)
	}
	poll.Eventually(t, "it knows", func() bool { return strings.Contains(removed.Logs(), "was removed from its cluster") })
	c.Kill(c.Nodes...)
	newCluster, _ := recoverNode(t, removed, "--removed")

	c.Launch(removed, rest[0])
	awaitProblem(c, rest[0], "is node n3 of another cluster, "+newCluster)

	c.Launch(rest[1])
	wantServing(c, c.Nodes...)
}

func TestGoingBackToTheCopyBeforeTheRecoveredNodeHasStarted(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, secureConfig(t, 3))
	n := c.Nodes[2]
	token := c.API.Acquire("job", time.Hour)
	c.Terminate(c.Nodes...)
	copyDirectory(t, n.Dir, n.Dir+".before")
	recoverNode(t, n)

	deleteFiles(t, filepath.Join(n.Dir, "[^r]*"))
	deleteFiles(t, filepath.Join(n.Dir, "raft*")) // recovery.json is left over
	copyDirectory(t, n.Dir+".before/.", n.Dir)
	c.StartAll()

	wantHeld(c, "job", token)
	wantServing(c, c.Nodes...)
	if answer := askAsAdmin(c, n, "GET", "/v1/cluster/formation", ""); answer.Status != 200 || answer.Text("former_id") != "" {
		t.Errorf("the leftover file claims: %s", answer)
	}
}

func TestAnotherClusterAtAMembersAddressIsReported(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, secureConfig(t, 3))
	member, rest := c.Nodes[2], c.Nodes[:2]
	c.Terminate(member)
	c.Leader()
	otherCluster, _ := recoverNode(t, member)
	report := filepath.Join(member.Dir, "recovery.json")
	whole, err := os.ReadFile(report)
	if err != nil {
		t.Fatal(err)
	}
	problem := "n3: its address answers as node n3 of another cluster, " + otherCluster

	for what, write := range map[string]func() error{
		"missing":     func() error { return nil },
		"cut short":   func() error { return os.WriteFile(report, whole[:len(whole)/2], 0o600) },
		"without ids": func() error { return os.WriteFile(report, []byte("{}"), 0o600) },
		"a dead link": func() error { return os.Symlink("nowhere", report) },
		"a directory": func() error { return os.Mkdir(report, 0o700) },
		"of another cluster": func() error {
			return os.WriteFile(report, []byte(strings.Replace(string(whole), otherCluster, "other", 1)), 0o600)
		},
		"of another node": func() error {
			return os.WriteFile(report, []byte(strings.Replace(string(whole), `"id": "`, `"id": "x`, 1)), 0o600)
		},
	} {
		t.Log("recovery.json is", what)
		if err := os.RemoveAll(report); err != nil {
			t.Fatal(err)
		}
		if err := write(); err != nil {
			t.Fatal(err)
		}
		warnedBefore := strings.Count(member.Logs(), unreadableReport)
		c.Restart(member)
		status := awaitProblem(c, rest[0], problem)
		if !strings.HasPrefix(status, "DEGRADED") || strings.Contains(status, "does not answer") || !strings.Contains(status, oldNodesPage) {
			t.Errorf("the status:\n%s", status)
		}
		c.Terminate(member)
		wantWarnings := 1
		if what == "missing" || strings.HasPrefix(what, "of another") {
			wantWarnings = 0
		}
		if got := strings.Count(member.Logs(), unreadableReport) - warnedBefore; got != wantWarnings {
			t.Errorf("%d warnings, want %d", got, wantWarnings)
		}
	}
	c.Launch(member)
	awaitMemberProblem(c, rest[0], member)

	c.Kill(rest...)
	c.Launch(rest[0]) // without a leader, it has no record of the member
	status := awaitProblem(c, rest[0], "its address answers as node n3 of another cluster, "+otherCluster)
	if strings.Count(status, "its address answers") != 1 || strings.Count(status, "does not answer") != 1 {
		t.Errorf("want one line for n3, and one for n2, in:\n%s", status)
	}

	c.Launch(rest[1])
	wantServing(c, rest...)
	if out, code := asAdmin(c, rest, "cluster", "remove", member.Name); code != cli.ExitDone {
		t.Fatal(out)
	}
	awaitProblem(c, rest[0], "OK: 2 of 2 voters")
}

func TestAReplacedDiskTakesThePlaceOfAMemberWhoseAddressWasReused(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, secureConfig(t, 3))
	member := c.Nodes[2]
	c.Kill(member)
	c.Leader()
	stranger, _ := addDrill(c, member)
	deleteFiles(t, filepath.Join(stranger.Dir, "recovery.json"))
	stranger.HTTP, member.HTTP = member.HTTP, stranger.HTTP
	stranger.Raft, member.Raft = member.Raft, stranger.Raft
	c.Launch(stranger)
	awaitProblem(c, c.Nodes[0], "n3: its address answers as node n3 of another cluster")

	deleteFiles(t, member.Dir)
	member.SetPeers(c.URLs())
	c.StartAll()

	awaitProblem(c, c.Nodes[0], "OK: 3 of 3 voters")
}

func TestAnEmptyNodeAtAMembersAddressIsOfNoOtherCluster(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, secureConfig(t, 3))
	member := c.Nodes[2]
	c.Kill(member)
	deleteFiles(t, member.Dir)
	nowhere := testtools.Ports(t, 2) // so it can't join
	member.SetPeers([]string{member.URL(), fmt.Sprint("https://127.0.0.1:", nowhere[0]), fmt.Sprint("https://127.0.0.1:", nowhere[1])})

	c.Launch(member)
	awaitProblem(c, member, "STARTING")

	if status := awaitProblem(c, c.Nodes[0], "HINT: n3 is a member, but does not answer"); strings.Contains(status, "another cluster") {
		t.Errorf("the status:\n%s", status)
	}
}
