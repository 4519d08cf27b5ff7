package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// terminalScripts are the programs that the command lines of these tests use.
var terminalScripts = map[string]string{
	// As ssh and sudo ask for a password. It ends with the second line.
	"ask":   `stty -echo </dev/tty; echo asking >/dev/tty; read a </dev/tty; echo "got $a" >/dev/tty; read a </dev/tty; stty echo </dev/tty`,
	"ready": `echo asking >/dev/tty; read a </dev/tty; echo "got $a" >/dev/tty`,
	// It never uses the terminal, and ends when the test writes to the pipe.
	"work":   `echo working >&2; read a <fifo; echo "did $a"`,
	"count":  `trap 'echo int >>ints' INT; trap 'exit 3' USR1; echo $PPID >lock.pid; echo working >&2; while :; do sleep 0.05; done`,
	"pager":  `read first; echo paging >/dev/tty; read a </dev/tty; echo "paged $a" >/dev/tty; cat`,
	"talker": `./ready; echo line; read a <fifo; ./ready`,
}

// A shell is an interactive bash on a terminal. Its prompt shows the last exit code.
type shell struct {
	*screen
	dir, lease string
}

func startShell(t *testing.T, c *nodes.TestCluster) *shell {
	t.Helper()
	testtools.Need(t, "bash", "timeout", "mkfifo")
	dir, lease := t.TempDir(), fmt.Sprintf("%x", t.Name())
	lease = lease[max(0, len(lease)-200):]
	for name, script := range terminalScripts {
		writeScript(t, filepath.Join(dir, name), script)
	}
	cmd := exec.Command("bash", "--norc", "--noprofile", "--noediting", "-i")
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + filepath.Dir(c.Program) + ":" + os.Getenv("PATH"), "PS1=<$?> ", "L=" + lease, "FENCEPOST_TTL=1h", "FENCEPOST_ENDPOINTS=" + c.Endpoints()}
	s := &shell{startScreen(t, cmd), dir, lease}
	s.see("<0> ")
	s.press("set -o pipefail; mkfifo fifo\n")
	s.see("<0> ")
	return s
}

// writeScript has another process write the file. If we did, a test that forks meanwhile
// could hold it open, and running it would fail with "text file busy".
func writeScript(t *testing.T, path, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-c", `printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0"`, path, script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// finishWork lets the script that reads the pipe go on.
func (s *shell) finishWork() {
	s.t.Helper()
	fifo, err := os.OpenFile(filepath.Join(s.dir, "fifo"), os.O_RDWR, 0)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { fifo.Close() })
	fifo.WriteString("it\n")
}

func (s *shell) file(name string) string {
	b, _ := os.ReadFile(filepath.Join(s.dir, name))
	return string(b)
}

func TestJobInAnInteractiveShell(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	run := func(name string, test func(*testing.T, *shell)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startShell(t, c)
			test(t, s)
			wantFree(t, c, s.lease)
		})
	}
	for _, line := range []string{
		"fencepost lock $L -- ./ask",
		"fencepost lock $L -- ./ask | tee log",
		"fencepost lock $L -- ./ask >log 2>&1 </dev/null",
		"echo input | fencepost lock $L -- ./ask",
		"x=$(fencepost lock $L -- ./ask)",
		"bash -c 'fencepost lock $L -- ./ask >log; exit $?'",
		"fencepost lock $L -- timeout --foreground 600 ./ask | cat",
		"fencepost lock $L -- fencepost lock $L.inner -- ./ask | cat",
		"stty tostop; fencepost lock $L -- ./ask | cat",
	} {
		run("reads the terminal: "+line, func(t *testing.T, s *shell) {
			s.press(line + "\n")
			s.see("asking")
			s.press("secret\n")
			s.see("got secret")
			s.press("\n")
			s.see("<0> ")
		})
	}
	for _, redirection := range []string{"", ">log", "| tee log"} {
		run("Ctrl-C at a question "+redirection, func(t *testing.T, s *shell) {
			s.press("fencepost lock $L -- ./ask " + redirection + "\n")
			s.see("asking")
			s.press(ctrlZ)
			s.see("cannot be suspended")
			s.press("secret\n")
			s.see("got secret")
			s.press(ctrlC)
			s.see("<130> ")
		})
	}
	for _, redirection := range []string{">log", "| tee log", "</dev/null | cat >log"} {
		run("Ctrl-Z "+redirection, func(t *testing.T, s *shell) {
			s.press("fencepost lock $L -- ./work " + redirection + "\n")
			s.see("working")
			s.press(ctrlZ)
			s.see("cannot be suspended")
			s.finishWork()
			s.see("<0> ")
			if got := s.file("log"); got != "did it\n" {
				t.Errorf("the log has %q", got)
			}
		})
		run("Ctrl-C arrives once "+redirection, func(t *testing.T, s *shell) { ctrlCArrivesOnce(t, s, redirection) })
	}
	for _, line := range []string{
		"for i in 1 2; do fencepost lock $L -- ./work; touch next; done",
		"bash -c 'fencepost lock $L -- ./work; touch next'",
		"bash -c 'fencepost lock $L -- ./work >log; touch next'",
	} {
		run("Ctrl-C ends the caller: "+line, func(t *testing.T, s *shell) {
			s.press(line + "\n")
			s.see("working")
			s.press(ctrlC)
			s.see("<130> ")
			if _, err := os.Stat(filepath.Join(s.dir, "next")); err == nil {
				t.Error("the next command ran")
			}
		})
	}
	run("in the background", func(t *testing.T, s *shell) {
		s.press("fencepost lock $L -- ./ask &\n")
		s.see("bring it to the foreground with fg")
		s.press("fg\n")
		s.see("asking")
		s.press("secret\n\n")
		s.see("got secret")
		s.see("<0> ")
	})
	run("a pager shares the terminal", func(t *testing.T, s *shell) {
		s.press("fencepost lock $L -- ./talker | ./pager\n")
		s.see("asking")
		s.press("one\n")
		s.see("paging")
		s.press("two\n")
		s.see("paged two")
		s.finishWork()
		s.see("asking")
		s.press("three\n")
		s.see("got three")
		s.see("<0> ")
	})
	run("a script goes on with the terminal", func(t *testing.T, s *shell) {
		s.press("sh -c 'fencepost lock $L -- ./ready >log; ./ready'\n")
		for _, answer := range []string{"one", "two"} {
			s.see("asking")
			s.press(answer + "\n")
			s.see("got " + answer)
		}
		s.see("<0> ")
	})
}

func ctrlCArrivesOnce(t *testing.T, s *shell, redirection string) {
	s.press("fencepost lock $L -- ./count " + redirection + "\n")
	s.see("working")
	s.press(ctrlC)
	poll.Eventually(t, "the command got INT", func() bool { return s.file("ints") != "" })
	// lock forwards signals in order, so a second INT would come before this.
	if err := exec.Command("sh", "-c", "kill -USR1 "+strings.TrimSpace(s.file("lock.pid"))).Run(); err != nil {
		t.Fatal(err)
	}
	s.see("> ")
	if got := s.file("ints"); got != "int\n" {
		t.Errorf("the command got %q", got)
	}
}
