package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/poll"
)

func TestP7_P12_AnAdminUnblocksNamesAfterARestore(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 3)
	c.awaitMembers()
	token := c.mustAcquire("job", 24*time.Hour)
	c.mustAcquire("other", 24*time.Hour)
	backup := filepath.Join(t.TempDir(), "backup")
	cli := cliChecker(t, c)
	cli("", exitDone, "", "snapshot", "save", backup)
	cli("", exitDone, "fencepost unblock", "snapshot", "restore", backup, "--yes")

	cli("", exitRefused, "fencepost unblock job", "release", "job", "--token", strconv.FormatUint(token, 10))
	cli("", exitDone, "blocked", "leases")
	cl, err := client.New(strings.Split(c.urls(), ","))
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
		poll.Eventually(t, holder+" waits", func() bool { return c.mustDo("GET", "/v1/leases/job", "").number("queue_length") == uint64(i+1) })
	}

	cli("", exitUsage, "--all", "unblock")
	cli("", exitUsage, "--all", "unblock", "", "--yes")
	cli("", exitUsage, "--all", "unblock", "job", "--all")
	cli("no\n", exitRefused, "former holders have stopped", "unblock", "job")
	cli("", exitDone, "2 blocked", "unblock", "--all", "--dry-run")
	cli("yes\n", exitDone, "1 unblocked", "unblock", "job")
	for _, holder := range []string{"first", "second"} {
		g := <-granted
		if g == nil || g.Holder != holder {
			t.Fatalf("got %+v, want a grant to %s", g, holder)
		}
		cli("", exitRefused, "no lease from before", "unblock", "job", "--yes")
		if got := c.release("job", g.Token); got.body["released"] != true {
			t.Errorf("the new lease did not outlast an unblock: %s", got)
		}
	}
	expect(t, "write with the old token", c.put("k", token, "v"), 412, "stale_token", "not_on_record")
	cli("", exitDone, `"count": 1`, "unblock", "--all", "--yes", "-o", "json")
	c.mustAcquire("other", time.Hour)

	var logs []byte
	for _, n := range c.nodes {
		log, _ := os.ReadFile(n.Log)
		logs = append(logs, log...)
	}
	if got := strings.Count(string(logs), "audit: unblocked a name"); got != 2 {
		t.Errorf("the audit logs name %d leases, want 2", got)
	}
}

func TestUnblockAfterARecovery(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	c.mustAcquire("job", 24*time.Hour)
	n := c.nodes[0]
	c.kill(n)
	if out, code := runWith(t, "", "recover", "--data-dir", n.dir, "--yes"); code != exitDone || !strings.Contains(out, "fencepost unblock --all") {
		t.Fatalf("exit %d: %s", code, out)
	}
	c.start(n)
	c.awaitReady(n)
	cli := cliChecker(t, c)
	cli("", exitRefused, "fencepost unblock", "acquire", "job")
	cli("", exitDone, "1 unblocked", "unblock", "--all", "--yes")
	c.mustAcquire("job", time.Hour)
}

// cliChecker returns a function that runs a command against the cluster, and checks its exit code and output.
func cliChecker(t *testing.T, c *processes) func(stdin string, code int, want string, args ...string) {
	return func(stdin string, code int, want string, args ...string) {
		t.Helper()
		got, stdout, stderr := command(t, stdin, append(args, "--endpoints", c.urls(), "--timeout", "1m")...)
		if got != code || !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%q: exit %d, want %d with %q:\n%s%s", args, got, code, want, stdout, stderr)
		}
	}
}
