package endtoend

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/testkit/tfcli"
)

func TestP15_MemoryLimitOfRealNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("it writes 40 MiB")
	}
	c := testtools.StartNodes(t, 1, "--memory-limit", "64MiB")
	token := c.API.Acquire("db", time.Hour)
	value := strings.Repeat("v", 500_000)
	keys := 0
	put := func(key int) nodes.Reply {
		return c.Nodes[0].Do("PUT", fmt.Sprint("/v1/kv/", key), value, "Fencing-Token", fmt.Sprint(token))
	}
	a := put(keys)
	for ; a.Status != 429 && keys < 200; a = put(keys) {
		keys++
	}
	if !strings.Contains(a.Text("detail"), "--memory-limit") {
		t.Fatalf("after %d values: %s", keys, a)
	}
	c.API.Release("db", token)
	awaitStatus(c, "", "ATTENTION", "\nFULL: --memory-limit")
	file := filepath.Join(t.TempDir(), "backup")
	if out, code := cli.RunAt(t, c.Nodes, "snapshot", "save", file); code != cli.ExitDone {
		t.Fatal(out)
	}
	if code, _, errs := cli.Run(t, "", "snapshot", "restore", file, "--yes", "--endpoints", c.Endpoints()); code == cli.ExitDone || !strings.Contains(errs, "start it with --memory-limit") {
		t.Fatalf("restoring a second copy: exit %d: %s", code, errs)
	}
	c.API.Acquire("unrelated", time.Hour)
	token = c.API.Acquire("db", time.Hour)
	for key := range keys {
		c.API.Do("DELETE", fmt.Sprint("/v1/kv/", key), "", "Fencing-Token", fmt.Sprint(token))
	}
	awaitStatus(c, "", "OK: 1 of 1")
	poll.Eventually(t, "a value fits again", func() bool { return put(0).Status == 200 })
}

func TestStatusShowsTheWatchLimitsOfAFollower(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3, "--max-watchers", "1", "--max-client-open", "1")
	c.AwaitHealthy()
	n := c.Follower()
	var watch *http.Response
	poll.Eventually(t, "the status shows both limits", func() bool { // an election can end a watch
		if r, err := http.Get(n.URL() + "/v1/watch"); err == nil {
			t.Cleanup(func() { r.Body.Close() })
			if r.StatusCode == http.StatusOK {
				watch = r
			}
		}
		out, _ := cli.RunAt(t, c.Nodes, "cluster", "status")
		return strings.Contains(out, "\nFULL: --max-watchers on "+n.Name) && strings.Contains(out, "\nFULL: --max-client-open on "+n.Name) &&
			strings.Contains(string(n.Do("GET", "/metrics", "").Raw), `fencepost_limit_used_ratio{limit="max-client-open"} 1`)
	})
	watch.Body.Close()
	awaitStatus(c, "", "OK: 3 of 3")
}

func TestRejectedPermissionsShowInStatusAndMetrics(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "auth.yaml")
	ops, reader := cli.AddPrincipal(t, file, "ops", "--admin"), cli.AddPrincipal(t, file, "reader", "--read", "")
	c := testtools.StartNodes(t, 3, "--auth-file", file)
	wantMetric := func(value string) {
		t.Helper()
		want := `fencepost_file_rejected{use="permissions"} ` + value
		if a := c.Nodes[0].Do("GET", "/metrics", "", "Authorization", "Bearer "+ops); !strings.Contains(string(a.Raw), want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	awaitStatus(c, ops, "ATTENTION", "REJECTED FILE: n1", "REJECTED FILE: n2", "REJECTED FILE: n3", "--auth-file", "chmod 600")
	if out := awaitStatus(c, reader, "REJECTED FILE: n1"); strings.Contains(out, file) {
		t.Error("a reader sees the reason, which can quote the file")
	}
	wantMetric("1")
	if err := os.Chmod(file, 0o600); err != nil {
		t.Fatal(err)
	}
	awaitStatus(c, ops, "OK: 3 of 3")
	wantMetric("0")
}

// More states arrive at once than a node has room for. Meanwhile a holder renews, and the leader stays.
func TestP7_LargeStatesLetRenewalsThrough(t *testing.T) {
	if testing.Short() {
		t.Skip("replicates 100 MiB")
	}
	c := testtools.StartStable(t)
	l := c.Leader()
	f := c.Follower()
	token := c.API.Acquire("job", time.Hour)
	term := l.Do("GET", "/v1/cluster", "").Number("term")
	var uploads sync.WaitGroup
	state := `"` + tfcli.Noise(1, 32<<20) + `"`
	for i, n := range []*nodes.Node{l, f, l, f} {
		path := fmt.Sprint("/tf/state", i)
		c.API.Do("LOCK", path, `{"ID":"A","Who":"w"}`)
		uploads.Go(func() {
			posted := nodes.Reply{Status: 503}
			for try := 0; posted.Status == 503 && try < 10; try++ { // on a slow machine, the wait for room runs out
				posted = n.DoContext(t.Context(), "POST", path+"?ID=A", state)
			}
			if posted.Status != 200 {
				t.Errorf("POST %s: %s", path, posted)
			} else if got := n.DoContext(t.Context(), "GET", path, ""); string(got.Raw) != state {
				t.Errorf("GET %s: %d with %d bytes: %.200s", path, got.Status, len(got.Raw), got.Raw)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		uploads.Wait()
		close(done)
	}()
	// A renewal passes between the parts of an upload if the same one is unfinished before and after it.
	unfinished := func() uint64 { return tfcli.UnfinishedUpload(l, "tf/state0") }
	between, slowest := 0, time.Duration(0)
	for running := true; running; {
		before, began := unfinished(), time.Now()
		if renewed := l.DoContext(t.Context(), "POST", "/v1/leases/job/renew", fmt.Sprintf(`{"token":%d}`, token)); renewed.Status != 200 {
			t.Errorf("renew: %s", renewed)
		}
		if slowest = max(slowest, time.Since(began)); before != 0 && unfinished() == before {
			between++
		}
		select {
		case <-done:
			running = false
		case <-time.After(10 * time.Millisecond):
		}
	}
	t.Logf("%d renewals between the parts of one upload; the slowest of all took %s", between, slowest)
	if now := l.Do("GET", "/v1/cluster", "").Number("term"); between == 0 || now != term {
		t.Errorf("%d renewals came between parts, and the term went from %d to %d", between, term, now)
	}
	awaitStatus(c, "", "FILLING UP: terraform-state on", `32 MiB of 43 MiB used by "tf/state`)
}
