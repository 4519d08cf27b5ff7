package manual

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

// A cluster is not started on ports of which one is taken, also if whoever has it answers
// like a node. The error names the port.
func TestClusterNamesTheTakenPort(t *testing.T) {
	port := testtools.BasePort(t, 0, 1, 2, 10, 11, 12)
	taken, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	started := filepath.Join(t.TempDir(), "started")
	server := filepath.Join(t.TempDir(), "fencepost")
	if err := os.WriteFile(server, []byte("#!/bin/sh\ntouch "+started+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, ports := range map[string][2]int{"HTTP": {port, port + 10}, "Raft": {port + 10, port}} {
		cmd := exec.CommandContext(t.Context(), clusterScript(t), "start", "3")
		cmd.Env = append(os.Environ(), "FENCEPOST_DIR="+filepath.Join(t.TempDir(), "cluster"), "FENCEPOST_BIN="+server, "READY_SECONDS=5",
			fmt.Sprintf("BASE_HTTP=%d", ports[0]), fmt.Sprintf("BASE_RAFT=%d", ports[1]))
		out, err := cmd.CombinedOutput()
		if want := fmt.Sprintf("port %d is in use", port); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s port taken: got %v and %q, want an error with %q", name, err, out, want)
		}
		if _, err := os.Stat(started); err == nil {
			t.Errorf("%s port taken: a node was started all the same", name)
		}
	}
}

// Another cluster takes a port just after ours has found it free. Our node ends, and the other
// one answers in its place: that is no cluster of ours.
func TestClusterNoticesThatAnotherNodeAnswers(t *testing.T) {
	dir := t.TempDir()
	started, answering := filepath.Join(dir, "started"), filepath.Join(dir, "answering")
	server := filepath.Join(dir, "fencepost")
	script := "#!/bin/sh\ntouch " + started + "\nuntil [ -e " + answering + " ]; do sleep 0.01; done\necho 'address already in use'\n"
	if err := os.WriteFile(server, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	poll := func(done func() bool) {
		for end := time.Now().Add(10 * time.Second); !done() && time.Now().Before(end); {
			time.Sleep(5 * time.Millisecond)
		}
	}
	other := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if err := os.WriteFile(answering, nil, 0o600); err != nil {
			t.Error(err)
		}
		text, _ := os.ReadFile(filepath.Join(dir, "cluster", "n1.pid"))
		pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			t.Error(err)
			return
		}
		poll(func() bool { return syscall.Kill(pid, 0) != nil })
	})}
	defer other.Close()
	free := testtools.Ports(t, 2)
	go func() {
		poll(func() bool { _, err := os.Stat(started); return err == nil })
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", free[0]))
		if err != nil {
			t.Error(err)
			return
		}
		other.Serve(l)
	}()
	cmd := exec.CommandContext(t.Context(), clusterScript(t), "start", "1")
	cmd.Env = append(os.Environ(), "FENCEPOST_DIR="+filepath.Join(dir, "cluster"), "FENCEPOST_BIN="+server, "READY_SECONDS=10",
		fmt.Sprintf("BASE_HTTP=%d", free[0]), fmt.Sprintf("BASE_RAFT=%d", free[1]))
	out, err := cmd.CombinedOutput()
	if want := "n1 has ended: address already in use"; err == nil || !strings.Contains(string(out), want) {
		t.Errorf("got %v and %q, want an error with %q", err, out, want)
	}
}

// Started again, a cluster gets back the nodes that are down. The others go on.
func TestClusterStartsWhatIsDown(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	bin := testtools.Program(t)
	run := func(args ...string) string {
		t.Helper()
		cmd := exec.Command(clusterScript(t), args...)
		cmd.Env = append(os.Environ(), "FENCEPOST_DIR="+filepath.Join(dir, "cluster"), "FENCEPOST_BIN="+bin, "BASE_HTTP=auto", "READY_SECONDS=60")
		var errs strings.Builder
		cmd.Stderr = &errs
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%q: %v: %s", args, err, &errs)
		}
		return string(out)
	}
	urls := run("start", "3")
	defer run("stop")
	pids := func() (all [3]string) {
		for i := range all {
			text, err := os.ReadFile(filepath.Join(dir, "cluster", fmt.Sprintf("n%d.pid", i+1)))
			if err != nil {
				t.Fatal(err)
			}
			all[i] = string(text)
		}
		return all
	}
	before := pids()
	if out := run("kill", "n2"); out != "" {
		t.Errorf("kill printed %q", out)
	}
	if again := run("start", "3"); again != urls {
		t.Errorf("it is at %s, and was at %s", again, urls)
	}
	after := pids()
	if after[0] != before[0] || after[2] != before[2] || after[1] == before[1] {
		t.Errorf("the processes were %q, and are %q", before, after)
	}
	if status := run("status"); strings.Count(status, "running") != 3 {
		t.Error(status)
	}
}

func clusterScript(t *testing.T) string {
	testtools.Need(t, "bash", "ps", "curl")
	const path = "../../cluster.sh"
	testtools.DependOn(t, path)
	return path
}
