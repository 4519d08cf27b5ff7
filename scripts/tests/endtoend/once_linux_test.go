package endtoend

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/testtools"
)

func TestLockRecordsASuccessAfterAnOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: waits for the default timeout")
	}
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	gate := filepath.Join(t.TempDir(), "gate")
	start := func(name string, env ...string) *cli.Lock {
		env = append(env, "PATH="+os.Getenv("PATH"), "FENCEPOST_ENDPOINTS="+c.Endpoints())
		return cli.StartLock(t, c.Program, env, name, "--once-for", "monday", "--ttl", "10m", "--",
			"sh", "-c", `echo ran; until [ -e "$0" ]; do sleep 0.05; done`, gate)
	}
	patient := start("patient")
	signalled := start("signalled")
	limited := start("limited", "FENCEPOST_TIMEOUT=10s")
	for _, l := range []*cli.Lock{patient, signalled, limited} {
		l.Lines(1)
	}
	other := start("patient")
	c.API.AwaitQueue("patient", 1)

	majority := c.Nodes[:2]
	c.Kill(majority...)
	if err := os.WriteFile(gate, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	limited.WantExit(cli.ExitNotRecorded) // so the default timeout has passed
	signalled.Signal(syscall.SIGTERM)
	signalled.WantExit(cli.ExitNotRecorded)

	c.Launch(majority...)
	patient.WantExit(0)
	other.WantExit(0)
	if len(other.Written()) > 0 {
		t.Error("the other machine has repeated the job")
	}
}

func TestLockSaysWhyTheRecordOfAShortJobIsLate(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	proxy := faultproxy.New(faultproxy.Config{HideNodes: true})
	defer proxy.Down()
	front := &faultproxy.Front{Node: c.Nodes[0].HTTP}
	if err := proxy.Open(front); err != nil {
		t.Fatal(err)
	}
	success := func(x *faultproxy.Exchange) bool { return bytes.Contains(x.Content, []byte(`"done"`)) }
	var noRoute *faultproxy.Fault
	for range 4 { // the warning is written in the background, so the job must not end at once
		noRoute = proxy.Inject(faultproxy.First(success), faultproxy.ErrorPage(http.StatusNotFound))
	}

	l := cli.LockAt(t, c, "job", "--endpoints", front.URL(), "--once-for", "monday", "--", "true")
	l.WantExit(0)

	noRoute.Landed(t)
	if !strings.Contains(l.Stderr.String(), "Not Found from a proxy") {
		t.Errorf("it says %q", l.Stderr)
	}
}
