package recipes

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/testdocs"
)

// shown is the page's block of code under this heading.
func shown(t *testing.T, heading, language string) string {
	t.Helper()
	return testdocs.Blocks(t, "docs/guide/storage.md", heading, language)[0].Text
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start runs a server until the test ends, or until kill is called.
func start(t *testing.T, cmd *exec.Cmd) (kill func()) {
	t.Helper()
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	kill = func() { cmd.Process.Kill(); cmd.Wait() }
	t.Cleanup(kill)
	return kill
}
