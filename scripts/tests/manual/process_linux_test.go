package manual

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// launch starts an example, which ends with the test.
func launch(t *testing.T, cmd *exec.Cmd) *nodes.Process {
	t.Helper()
	p := &nodes.Process{Name: "the example", Log: filepath.Join(t.TempDir(), "log")}
	check(t, p.Launch(cmd, true))
	p.EndWith(t)
	return p
}

func awaitOutput(t *testing.T, p *nodes.Process, text string) {
	t.Helper()
	poll.Eventually(t, "the example prints "+text, func() bool { return strings.Contains(p.Logs(), text) })
}

func wantExit(t *testing.T, p *nodes.Process, code int, text string) {
	t.Helper()
	check(t, p.WaitExit(5*time.Minute))
	if got := p.ExitState().ExitCode(); got != code || !strings.Contains(p.Logs(), text) {
		t.Fatalf("got exit code %d, want %d and the output %q", got, code, text)
	}
}
