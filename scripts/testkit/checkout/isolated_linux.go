package checkout

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

// RunIsolated has a shell read the script from its standard input, as from a terminal. It has a
// network of its own, so that the documented ports are free, processes of its own, which end
// with it, and system directories of its own, for what a page installs. It returns the output.
func RunIsolated(t *testing.T, dir, script string) string {
	t.Helper()
	if os.Geteuid() != 0 {
		testtools.Missing(t, "needs root, for a network namespace")
	}
	namespace := []string{"--net", "--pid", "--fork", "--mount-proc", "--kill-child"}
	if out, err := exec.Command("unshare", append(namespace, "ip", "link", "set", "lo", "up")...).CombinedOutput(); err != nil {
		testtools.Missing(t, fmt.Sprintf("cannot make a network namespace: %v: %s", err, out))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // and what was printed until then tells what hangs
	defer cancel()
	cmd := exec.CommandContext(ctx, "unshare", append(namespace, "sh", "-c", `ip link set lo up && for dir in /usr/local/bin /etc/systemd/system; do
		mkdir -p $dir && mount -t tmpfs none $dir || exit; done; exec bash 2>&1`)...)
	runtime.LockOSThread() // or the shell is killed with the thread that has started it
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Dir, cmd.Stdin = dir, strings.NewReader(script)
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "FENCEPOST_") && !strings.HasPrefix(v, "MAKE") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	cmd.WaitDelay = time.Second // servers that a page leaves behind have our pipe, and end with the namespace
	out, err := cmd.Output()
	if len(out) == 0 {
		t.Fatalf("the shell printed nothing: %v", err)
	}
	return string(out)
}
