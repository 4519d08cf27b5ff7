package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// awaitStatus waits until 'cluster status' exits with 0 and prints all of want.
func (c *processes) awaitStatus(token string, want ...string) (out string) {
	c.t.Helper()
	defer func() { c.t.Log(out) }()
	poll.Eventually(c.t, fmt.Sprintf("the status has %q", want), func() bool {
		args := []string{"cluster", "status", "--endpoints", c.urls()}
		if token != "" {
			args = append(args, "--auth-token", token)
		}
		var code int
		code, out, _ = command(c.t, "", args...)
		for _, w := range want {
			if !strings.Contains(out, w) {
				return false
			}
		}
		return code == exitDone
	})
	return out
}

func TestP15_MemoryLimitOfRealNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("it writes 40 MiB")
	}
	c := startProcesses(t, 1, "--memory-limit", "64MiB")
	token, value, keys := c.mustAcquire("db", time.Hour), strings.Repeat("v", 500_000), 0
	put := func(key int) answer {
		return c.do(c.nodes[0], "PUT", fmt.Sprint("/v1/kv/", key), value, "Fencing-Token", fmt.Sprint(token))
	}
	a := put(keys)
	for ; a.status != 429 && keys < 200; a = put(keys) {
		keys++
	}
	if !strings.Contains(a.text("detail"), "--memory-limit") {
		t.Fatalf("after %d values: %s", keys, a)
	}
	c.release("db", token)
	c.awaitStatus("", "ATTENTION", "\nFULL: --memory-limit")
	file := filepath.Join(t.TempDir(), "backup")
	if out, code := c.command(c.nodes, "snapshot", "save", file); code != exitDone {
		t.Fatal(out)
	}
	if code, _, errs := command(t, "", "snapshot", "restore", file, "--yes", "--endpoints", c.urls()); code == exitDone || !strings.Contains(errs, "start it with --memory-limit") {
		t.Fatalf("restoring a second copy: exit %d: %s", code, errs)
	}
	c.mustAcquire("unrelated", time.Hour)
	token = c.mustAcquire("db", time.Hour)
	for key := range keys {
		c.mustDo("DELETE", fmt.Sprint("/v1/kv/", key), "", "Fencing-Token", fmt.Sprint(token))
	}
	c.awaitStatus("", "OK: 1 of 1")
	poll.Eventually(t, "a value fits again", func() bool { return put(0).status == 200 })
}

func TestStatusShowsTheWatchLimitsOfAFollower(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 3, "--max-watchers", "1", "--max-client-open", "1")
	c.awaitMembers()
	n := c.follower()
	var watch *http.Response
	poll.Eventually(t, "the status shows both limits", func() bool { // an election can end a watch
		if r, err := http.Get(n.url + "/v1/watch"); err == nil {
			t.Cleanup(func() { r.Body.Close() })
			if r.StatusCode == http.StatusOK {
				watch = r
			}
		}
		out, _ := c.command(c.nodes, "cluster", "status")
		return strings.Contains(out, "\nFULL: --max-watchers on "+n.name) && strings.Contains(out, "\nFULL: --max-client-open on "+n.name) &&
			strings.Contains(string(c.get(n, "/metrics").raw), `fencepost_limit_used_ratio{limit="max-client-open"} 1`)
	})
	watch.Body.Close()
	c.awaitStatus("", "OK: 3 of 3")
}

func TestRejectedPermissionsShowInStatusAndMetrics(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "auth.yaml")
	ops, reader := addPrincipal(t, file, "ops", "--admin"), addPrincipal(t, file, "reader", "--read", "")
	c := startProcesses(t, 3, "--auth-file", file)
	wantMetric := func(value string) {
		t.Helper()
		want := `fencepost_file_rejected{use="permissions"} ` + value
		if a := c.do(c.nodes[0], "GET", "/metrics", "", "Authorization", "Bearer "+ops); !strings.Contains(string(a.raw), want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	c.awaitStatus(ops, "ATTENTION", "REJECTED FILE: n1", "REJECTED FILE: n2", "REJECTED FILE: n3", "--auth-file", "chmod 600")
	if out := c.awaitStatus(reader, "REJECTED FILE: n1"); strings.Contains(out, file) {
		t.Error("a reader sees the reason, which can quote the file")
	}
	wantMetric("1")
	if err := os.Chmod(file, 0o600); err != nil {
		t.Fatal(err)
	}
	c.awaitStatus(ops, "OK: 3 of 3")
	wantMetric("0")
}
