package endtoend

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/cli"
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
	patient, signalled, limited := start("patient"), start("signalled"), start("limited", "FENCEPOST_TIMEOUT=10s")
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
