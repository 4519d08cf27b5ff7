package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestP7_P12_AnAdminUnblocksNamesAfterARestore(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	c.AwaitHealthy()
	token := c.API.Acquire("job", 24*time.Hour)
	c.API.Acquire("other", 24*time.Hour)
	backup := filepath.Join(t.TempDir(), "backup")
	check := cliChecker(t, c)
	check("", exitDone, "", "snapshot", "save", backup)
	check("", exitDone, "fencepost unblock", "snapshot", "restore", backup, "--yes")

	check("", exitRefused, "fencepost unblock job", "release", "job", "--token", strconv.FormatUint(token, 10))
	check("", exitDone, "blocked", "leases")
	cl, err := client.New(strings.Split(c.Endpoints(), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	granted := make(chan *client.Grant, 2)
	for i, holder := range []string{"first", "second"} {
		go func() {
			g, _ := cl.Grant(t.Context(), "job", client.Holder(holder), client.TTL(time.Hour), client.Wait(time.Hour))
			granted <- g
		}()
		poll.Eventually(t, holder+" waits", func() bool { return c.API.Do("GET", "/v1/leases/job", "").Number("queue_length") == uint64(i+1) })
	}

	check("", exitUsage, "--all", "unblock")
	check("", exitUsage, "--all", "unblock", "", "--yes")
	check("", exitUsage, "--all", "unblock", "job", "--all")
	check("no\n", exitRefused, "former holders have stopped", "unblock", "job")
	check("", exitDone, "2 blocked", "unblock", "--all", "--dry-run")
	check("yes\n", exitDone, "1 unblocked", "unblock", "job")
	for _, holder := range []string{"first", "second"} {
		g := <-granted
		if g == nil || g.Holder != holder {
			t.Fatalf("got %+v, want a grant to %s", g, holder)
		}
		check("", exitRefused, "no lease from before", "unblock", "job", "--yes")
		if got := c.API.Release("job", g.Token); got.Body["released"] != true {
			t.Errorf("the new lease did not outlast an unblock: %s", got)
		}
	}
	nodes.Expect(t, "write with the old token", c.API.Put("k", token, "v"), 412, "stale_token", "not_on_record")
	check("", exitDone, `"count": 1`, "unblock", "--all", "--yes", "-o", "json")
	c.API.Acquire("other", time.Hour)

	var logs []byte
	for _, n := range c.Nodes {
		log, _ := os.ReadFile(n.Log)
		logs = append(logs, log...)
	}
	if got := strings.Count(string(logs), "audit: unblocked a name"); got != 2 {
		t.Errorf("the audit logs name %d leases, want 2", got)
	}
}

func TestUnblockAfterARecovery(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	c.API.Acquire("job", 24*time.Hour)
	n := c.Nodes[0]
	c.Kill(n)
	if out, code := runWith(t, "", "recover", "--data-dir", n.Dir, "--yes"); code != exitDone || !strings.Contains(out, "fencepost unblock --all") {
		t.Fatalf("exit %d: %s", code, out)
	}
	c.Launch(n)
	c.AwaitReady(n)
	check := cliChecker(t, c)
	check("", exitRefused, "fencepost unblock", "acquire", "job")
	check("", exitDone, "1 unblocked", "unblock", "--all", "--yes")
	c.API.Acquire("job", time.Hour)
}

// cliChecker returns a function that runs a command against the cluster, and checks its exit code and output.
func cliChecker(t *testing.T, c *nodes.TestCluster) func(stdin string, code int, want string, args ...string) {
	return func(stdin string, code int, want string, args ...string) {
		t.Helper()
		got, stdout, stderr := command(t, stdin, append(args, "--endpoints", c.Endpoints(), "--timeout", "1m")...)
		if got != code || !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%q: exit %d, want %d with %q:\n%s%s", args, got, code, want, stdout, stderr)
		}
	}
}
