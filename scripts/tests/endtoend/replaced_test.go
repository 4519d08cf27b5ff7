package endtoend

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/cluster/datadir"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/relay"
	"fencepost/scripts/testkit/testdir"
	"fencepost/scripts/testkit/testtools"
)

const (
	replacedCause = "has stopped serving, because a recovery has replaced its cluster"
	oldNodesPage  = "docs/operations/runbook.md#old-nodes-have-come-back"

	unreadableReport = "the report of a recovery can't be read"
)

var harmfulAdvice = regexp.MustCompile(`(?i)wipe|empty|delete|remove|start it`)

func secureConfig(t *testing.T, count int) nodes.Config {
	return nodes.Config{Program: testtools.Program(t), Count: count, TLS: true, Permissions: true, Flags: nodes.StableFlags()}
}

// asAdmin runs a command at some nodes of a cluster with TLS and permissions.
func asAdmin(c *nodes.TestCluster, at []*nodes.Node, args ...string) (output string, code int) {
	c.T.Helper()
	return cli.RunAt(c.T, at, append(args, "--tls-ca", c.CAFile, "--auth-token", c.Token)...)
}

func adminClient(c *nodes.TestCluster, at []*nodes.Node, opts ...client.Option) *client.Client {
	c.T.Helper()
	var urls []string
	for _, n := range at {
		urls = append(urls, n.URL())
	}
	api, err := client.New(urls, append(opts, client.WithTLS(c.TLS), client.WithBearerToken(c.Token))...)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() { api.Close() })
	return api
}

func askAsAdmin(c *nodes.TestCluster, n *nodes.Node, method, path, body string, header ...string) nodes.Reply {
	return n.Do(method, path, body, append(header, "Authorization", "Bearer "+c.Token)...)
}

// recoverNode recovers the directory of a node that is down, and returns the new cluster's id and floor.
func recoverNode(t testing.TB, n *nodes.Node, flags ...string) (clusterID string, floor uint64) {
	t.Helper()
	var report struct {
		ClusterID string `json:"cluster_id"`
		Floor     uint64
	}
	cli.JSON(t, &report, append([]string{"recover", "--data-dir", n.Dir, "--yes"}, flags...)...)
	return report.ClusterID, report.Floor
}

func awaitMemberProblem(c *nodes.TestCluster, at, member *nodes.Node) {
	c.T.Helper()
	sample := fmt.Sprintf("\nfencepost_member_problem{member=%q} 1\n", member.Name)
	poll.Eventually(c.T, at.Name+" has"+sample, func() bool {
		scrape, _ := at.Get(c.T.Context(), "/metrics")
		return strings.Contains(string(scrape), sample)
	})
}

// awaitReplaced waits until old nodes have stopped, and checks all that they answer.
func awaitReplaced(c *nodes.TestCluster, newCluster string, old ...*nodes.Node) {
	t := c.T
	t.Helper()
	wantCause := func(n *nodes.Node, what, text string) {
		t.Helper()
		for _, want := range []string{replacedCause, newCluster, "Don't restart " + n.Name, oldNodesPage} {
			if !strings.Contains(text, want) {
				t.Errorf("%s of %s lacks %q: %s", what, n.Name, want, text)
			}
		}
		if advice := harmfulAdvice.FindString(text); advice != "" {
			t.Errorf("%s of %s says %q: %s", what, n.Name, advice, text)
		}
	}
	for _, n := range old {
		poll.Eventually(t, n.Name+" has stopped", func() bool { return strings.Contains(n.Do("GET", "/readyz", "").Text("detail"), replacedCause) })
		poll.Eventually(t, n.Name+" logs it", func() bool { return strings.Contains(n.Logs(), replacedCause) })
		wantCause(n, "the log", regexp.MustCompile(".*"+replacedCause+".*").FindString(n.Logs()))
		nodes.Expect(t, "/livez", n.Do("GET", "/livez", ""), 200, "", "")
		nodes.Expect(t, "/readyz", n.Do("GET", "/readyz", ""), 503, "not_ready", "")
		for _, request := range [][]string{
			{"POST", "/v1/leases/x/acquire", `{"holder":"h"}`},
			{"POST", "/v1/leases/x/renew", `{"token":5}`},
			{"PUT", "/v1/kv/k", "v", "Fencing-Token", "5"},
			{"GET", "/v1/kv/k", ""},
			{"GET", "/v1/kv/k?consistency=stale", ""},
			{"GET", "/v1/leases?consistency=stale", ""},
			{"GET", "/v1/history/x?consistency=stale", ""},
			{"GET", "/v1/snapshot?consistency=stale", ""},
			{"GET", "/v1/watch", ""},
			{"GET", "/v1/cluster?consistency=stale", "", "Prefer", "return=minimal"},
			{"DELETE", "/v1/cluster/members/n3", ""},
		} {
			what := request[0] + " " + request[1]
			reply := askAsAdmin(c, n, request[0], request[1], request[2], request[3:]...)
			nodes.Expect(t, what, reply, 503, "no_leader", "")
			wantCause(n, what, reply.Text("detail"))
		}
		status, code := asAdmin(c, []*nodes.Node{n}, "cluster", "status")
		if code != cli.ExitUnavailable || !strings.HasPrefix(status, "REPLACED") {
			t.Errorf("the status of %s exits with %d:\n%s", n.Name, code, status)
		}
		wantCause(n, "the status", status)
	}
}

func wantAcquireNamesTheRecovery(c *nodes.TestCluster, old []*nodes.Node) {
	c.T.Helper()
	out, code := asAdmin(c, old, "acquire", "other", "--timeout=10s")
	if code != cli.ExitUnavailable && code != cli.ExitUnknown || !strings.Contains(out, replacedCause) {
		c.T.Errorf("acquire at the old nodes exits with %d: %s", code, out)
	}
}

func TestAnOldMajorityThatBootsStops(t *testing.T) {
	t.Parallel()
	for _, count := range []int{3, 5} {
		t.Run(fmt.Sprint(count, " nodes"), func(t *testing.T) {
			t.Parallel()
			c := nodes.Start(t, secureConfig(t, count))
			old, survivor := c.Nodes[:count-1], c.Nodes[count-1]
			c.API.Acquire("job", time.Hour)
			c.Kill(c.Nodes...)
			newCluster, floor := recoverNode(t, survivor)
			c.Launch(survivor)
			c.AwaitReady(survivor)

			c.Launch(old...)

			awaitReplaced(c, newCluster, old...)
			data := testdir.Contents(t, old[0].Dir)
			grant, err := adminClient(c, c.Nodes).Grant(t.Context(), "other")
			if err != nil || grant.Token <= floor {
				t.Fatalf("with all endpoints: %+v, %v; want a token above %d", grant, err, floor)
			}
			status, code := asAdmin(c, c.Nodes, "cluster", "status")
			if code != cli.ExitDone || !strings.Contains(status, replacedCause) || !strings.Contains(status, "OK: 1 of 1 voters") {
				t.Errorf("the status with all endpoints exits with %d:\n%s", code, status)
			}
			asJSON, code := statusAsJSON(c, c.Nodes)
			problems := strings.Join(asJSON.Problems, "\n")
			if code != cli.ExitDone || asJSON.ClusterID != newCluster || !strings.HasPrefix(problems, "REPLACED") || !strings.Contains(problems, replacedCause) {
				t.Errorf("as JSON, it exits with %d: %+v", code, asJSON)
			}
			wantAcquireNamesTheRecovery(c, old)
			awaitMemberProblem(c, old[0], old[0])

			c.Terminate(survivor)
			awaitReplaced(c, newCluster, old[0]) // without the proof, too
			if after := testdir.Contents(t, old[0].Dir); after != data {
				t.Errorf("the data has changed from\n%s\nto\n%s", data, after)
			}

			c.Restart(old...) // nothing was stored, so they look again
			c.Launch(survivor)
			awaitReplaced(c, newCluster, old...)
		})
	}
}

// Without a leader it applies nothing, so only its data directory has the members' addresses.
func TestAnOldNodeThatBootsAloneStops(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, secureConfig(t, 3))
	old, survivor := c.Nodes[0], c.Nodes[2]
	c.API.Put("k", c.API.Acquire("job", time.Hour), "v")
	c.API.AwaitKey(old, "k", "v")
	c.Terminate(old)
	c.Kill(c.Nodes[1:]...)
	newCluster, _ := recoverNode(t, survivor)

	c.Launch(survivor, old)

	awaitReplaced(c, newCluster, old)
	awaitMemberProblem(c, old, old)

	c.Terminate(old)
	forgetMembers(t, old)
	c.Launch(old)
	awaitReplaced(c, newCluster, old)
}

// forgetMembers leaves a data directory as if its node was killed before it had stored the others' URLs.
func forgetMembers(t *testing.T, n *nodes.Node) {
	t.Helper()
	id, err := datadir.ReadIdentity(n.Dir)
	if err != nil || len(id.Known) == 0 {
		t.Fatalf("node.json has %+v: %v", id, err)
	}
	id.Known = nil
	if err := (&datadir.Dir{Path: n.Dir}).Save(id); err != nil {
		t.Fatal(err)
	}
}

// The others reach the survivor through a relay, which is away while the survivor is recovered.
func TestAnOldMajorityThatWasCutOffStops(t *testing.T) {
	t.Parallel()
	for _, count := range []int{3, 5} {
		t.Run(fmt.Sprint(count, " nodes"), func(t *testing.T) {
			t.Parallel()
			c := nodes.Prepare(t, secureConfig(t, count))
			old, survivor := c.Nodes[:count-1], c.Nodes[count-1]
			advertised := fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0])
			connect := func() *relay.Relay {
				link, err := relay.New(advertised, survivor.HTTP)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { link.Close() })
				return link
			}
			survivor.Flags = append(survivor.Flags, "--advertise-http", advertised)
			link := connect()
			c.StartAll()
			link.Close()
			c.Kill(survivor)
			c.Leader()
			newCluster, floor := recoverNode(t, survivor)

			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			held, err := adminClient(c, c.Nodes).Acquire(ctx, "job", client.TTL(30*time.Second))
			if err != nil || held.Token() > floor {
				t.Fatalf("the old cluster does not serve: %v", err)
			}
			waiter := adminClient(c, c.Nodes)
			granted := make(chan error, 1)
			go func() {
				grant, err := waiter.Grant(ctx, "job", client.Wait(3*time.Minute))
				if err == nil && grant.Token <= floor {
					err = fmt.Errorf("token %d is of the old cluster", grant.Token)
				}
				granted <- err
			}()
			c.API.AwaitQueue("job", 1)
			watched := watchPast(ctx, adminClient(c, c.Nodes), floor)

			c.Launch(survivor)
			connect()

			awaitReplaced(c, newCluster, old...)
			if err := <-granted; err != nil {
				t.Errorf("the waiter: %v", err)
			}
			if err := <-watched; err != nil && !errors.Is(err, client.ErrCompacted) {
				t.Errorf("the watch: %v", err)
			}
			select {
			case <-held.Lost():
				t.Log(held.Err())
			case <-ctx.Done():
				t.Error("the holder keeps its lease")
			}
		})
	}
}

// watchPast returns once a watch has begun. The channel gets its error, or nil for an event above an index.
func watchPast(ctx context.Context, api *client.Client, index uint64) <-chan error {
	begun := make(chan struct{})
	ended := make(chan error, 1)
	go func() {
		for e, err := range api.Watch(ctx, client.Watch{Begun: func() { close(begun) }}) {
			if err != nil || e.Index > index {
				ended <- err
				return
			}
		}
		ended <- ctx.Err()
	}()
	select {
	case <-begun:
	case <-ctx.Done():
	}
	return ended
}
