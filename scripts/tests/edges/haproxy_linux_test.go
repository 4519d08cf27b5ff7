//go:build suite

package edges

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// enterWithHAProxy is enterNetwork for a parallel test that needs HAProxy.
func enterWithHAProxy(t *testing.T) *privateNetwork {
	t.Helper()
	t.Parallel()
	testtools.Need(t, "haproxy")
	return enterNetwork(t)
}

// startHAProxy runs HAProxy with a configuration that listens on port 80.
func startHAProxy(t *testing.T, config string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(file, []byte("global\n  maxconn 1000\n"+config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("haproxy", "-db", "-dW", "-f", file) // -dW: a warning is an error
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	poll.Eventually(t, "HAProxy answers", func() bool { return nodes.Send("GET", "http://127.0.0.1/livez", "").Status == 200 })
}

func TestEdgeProxyTheShippedHAProxyServesEverything(t *testing.T) {
	testtools.Terraform(t)
	net := enterWithHAProxy(t)
	if net == nil {
		return
	}
	c, workerToken, opsToken := startGuarded(net)
	net.Name("locks.example.com", "127.0.0.1")
	startHAProxy(t, testtools.ShippedHAProxyConfig(t, c.Nodes[0].HTTP, c.Nodes[1].HTTP, c.Nodes[2].HTTP))

	for i, base := range []string{"http://locks.example.com", "http://locks.example.com/fencepost"} {
		t.Log(base)
		name := fmt.Sprint("round", i)
		worker := caller{c, base, workerToken}
		writes := 20
		poll.Eventually(t, "a stream passes "+base, func() bool {
			writes++ // so that the proxy's turns don't always bring a follower
			return runBusyClient(worker, writes) > 0
		})
		checkEveryCall(worker, caller{c, base, opsToken}, name)
		checkOddNames(worker, "jobs/"+name)
	}

	checkLargeState(caller{c, "http://locks.example.com/fencepost", workerToken})
	ops := caller{c, "http://locks.example.com/fencepost", opsToken}
	backup := filepath.Join(t.TempDir(), "backup.fp")
	runAs(ops, "snapshot", "save", backup, "--timeout", "2m")
	runAs(ops, "snapshot", "restore", backup, "--yes", "--timeout", "2m")
}

// A node's 503 means "not applied". It must not be the answer to a request that another node got first.
func TestEdgeProxyTheShippedHAProxyRepeatsNoWrite(t *testing.T) {
	if enterWithHAProxy(t) == nil {
		return
	}
	addresses, requests := startNodesThatDropOneRequest(t)
	startHAProxy(t, testtools.ShippedHAProxyConfig(t, addresses...))
	for _, method := range []string{"PUT", "DELETE", "POST", "LOCK"} {
		requests.Store(0)
		var reply nodes.Reply
		poll.Eventually(t, "a node gets the request", func() bool {
			reply = nodes.Send(method, "http://127.0.0.1/v1/kv/k", "v")
			return requests.Load() > 0
		})
		// On a connection that it has reused, HAProxy closes the client's instead of answering 502.
		if requests.Load() != 1 || reply.Status != 502 && reply.Status != 0 {
			t.Errorf("%s: got %d after %d attempts, want 502 or no answer after one", method, reply.Status, requests.Load())
		}
	}
}
