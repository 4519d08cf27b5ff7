package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// Wrapper, command and what the command has started end together, and the
// lease is released when none of them is left.
func TestWrapperCommandAndLeaseEndTogether(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	t.Run("lease is taken away", func(t *testing.T) { leaseTakenAway(t, c) })
	t.Run("ended while it waits", func(t *testing.T) { lockEndedWhileItWaits(t, c) })

	for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT} {
		t.Run("signal "+s.String(), func(t *testing.T) {
			t.Parallel()
			// A shell's background jobs ignore INT and QUIT, so with these the
			// grandchild is what is left behind.
			name := fmt.Sprintf("signal-%d", s)
			l := cli.LockAt(t, c, name, "--", "sh", "-c", "sleep 300 & echo $$ $!; wait")
			pids := l.PIDs()
			l.Signal(s)
			l.WantExit(128 + int(s))
			cli.WantGone(t, pids)
			wantFree(t, c, name)
		})
	}

	t.Run("grandchild outlives the command", func(t *testing.T) {
		t.Parallel()
		first := cli.LockAt(t, c, "grandchild", "--", "sh", "-c", `(trap "" TERM; sleep 300) & echo $!; exit 7`)
		pids := first.PIDs()
		// Granted at the release: at that moment nothing is left.
		second := cli.LockAt(t, c, "grandchild", "--", "sh", "-c", fmt.Sprintf("kill -0 %d 2>/dev/null && echo alive || echo gone", pids[0]))
		if got := second.Lines(1)[0]; got != "gone" {
			t.Errorf("when the next has the lease the grandchild is %s", got)
		}
		first.WantExit(7)
		second.WantExit(0)
		wantFree(t, c, "grandchild")
	})

	t.Run("command traps TERM and cleans up", func(t *testing.T) {
		t.Parallel()
		l := cli.LockAt(t, c, "cleans", "--kill-after", "1m", "--", "sh", "-c", `trap "echo cleaned; exit 3" TERM; echo $$; while :; do sleep 0.05; done`)
		pids := l.PIDs()
		l.Signal(syscall.SIGTERM)
		l.WantExit(3)
		if got := l.Written(); !slices.Equal(got[1:], []string{"cleaned"}) {
			t.Errorf("it wrote %q", got)
		}
		cli.WantGone(t, pids)
		wantFree(t, c, "cleans")
	})

	t.Run("command ignores TERM", func(t *testing.T) {
		t.Parallel()
		l := cli.LockAt(t, c, "ignores", "--kill-after", "300ms", "--", "sh", "-c", `trap "" TERM; sleep 300 & echo $$ $!; wait`)
		pids := l.PIDs()
		l.Signal(syscall.SIGTERM)
		l.WantExit(128 + 9)
		cli.WantGone(t, pids)
		wantFree(t, c, "ignores")
		if said := l.Stderr.String(); strings.Count(said, "gets KILL: it is still running 300ms after TERM") != 1 {
			t.Errorf("lock said %q", said)
		}
	})

	t.Run("a shell's child keeps its time after TERM", func(t *testing.T) {
		t.Parallel()
		const child = `trap "sleep 2 && echo cleaned; exit" TERM; echo began; while :; do sleep 0.05; done`
		l := cli.LockAt(t, c, "wrapped", "--ttl", "1h", "--kill-after", "10m", "--", "sh", "-c", `sh -c "$0"; echo never`, child)
		l.Lines(1)
		l.Signal(syscall.SIGTERM)
		onceWant(t, l, 128+15, "began\ncleaned", "")
	})

	t.Run("a shell's child ignores TERM", func(t *testing.T) {
		t.Parallel()
		l := cli.LockAt(t, c, "deaf", "--kill-after", "300ms", "--", "sh", "-c", `sh -c 'trap "" TERM; echo $$; exec sleep 300'; echo never`)
		pids := l.PIDs()
		l.Signal(syscall.SIGTERM)
		l.Exit()
		cli.WantGone(t, pids)
		if said := l.Stderr.String(); !strings.Contains(said, "raise --kill-after") {
			t.Errorf("lock said %q", said)
		}
	})

	t.Run("stopped command gets TERM", func(t *testing.T) {
		t.Parallel()
		l := cli.LockAt(t, c, "stopped", "--kill-after", "1m", "--", "sh", "-c", `trap "exit 4" TERM; echo $$; while :; do sleep 0.05; done`)
		pids := l.PIDs()
		if err := syscall.Kill(pids[0], syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		l.Signal(syscall.SIGTERM)
		l.WantExit(4)
	})

	t.Run("command is killed", func(t *testing.T) {
		t.Parallel()
		// If lock waited for either of these times, it would not end during the test.
		l := cli.LockAt(t, c, "killed", "--ttl", "1h", "--kill-after", "10m", "--", "sh", "-c", "sleep 300 & echo $$; wait")
		pids := l.PIDs()
		if err := syscall.Kill(pids[0], syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		l.WantExit(128 + 9)
		wantFree(t, c, "killed")
	})

	t.Run("wrapper is killed", func(t *testing.T) {
		testtools.NeedLinux(t, "the parent-death signal")
		t.Parallel()
		l := cli.LockAt(t, c, "orphan", "--ttl", "5s", "--", "sh", "-c", `trap "" TERM; echo $$ $FENCEPOST_TOKEN; while :; do sleep 0.05; done`)
		pid, token := l.PIDs()[0], uint64(l.PIDs()[1])
		t.Cleanup(func() {
			if t.Failed() && cli.Alive(pid) {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		})
		if a := c.API.Put("orphan", token, "mine"); a.Status != 200 {
			t.Fatalf("write under the lease: %s", a)
		}
		l.Signal(syscall.SIGKILL)
		poll.Eventually(t, "the command is gone", func() bool { return !cli.Alive(pid) })
		// What it may still have on the way is fenced.
		next := cli.LockAt(t, c, "orphan", "--", "true")
		next.WantExit(0)
		if a := c.API.Put("orphan", token, "late"); a.Status != 412 || a.Text("code") != "stale_token" {
			t.Errorf("late write: %s", a)
		}
	})
}

// The lease is lost in mid-run, and the cluster says so: a TERM, and soon a
// KILL.
func leaseTakenAway(t *testing.T, c *nodes.TestCluster) {
	t.Parallel()
	// A busy machine may not run the shell between the two signals, so one of several runs must see the TERM.
	poll.Eventually(t, "the command is asked to end before it is killed", func() bool {
		return slices.Equal(takeLeaseAway(t, c), []string{"asked"}) || t.Failed()
	})
}

// takeLeaseAway returns what the command wrote after its first line.
func takeLeaseAway(t *testing.T, c *nodes.TestCluster) []string {
	l := cli.LockAt(t, c, "taken", "--ttl", "6s", "--", "sh", "-c", `trap "echo asked" TERM; echo $$ $FENCEPOST_TOKEN; while :; do sleep 0.01; done`)
	pid, token := l.PIDs()[0], uint64(l.PIDs()[1])
	if a := c.API.Release("taken", token); a.Body["released"] != true {
		t.Fatalf("release: %s", a)
	}
	l.WantExit(exitLost)
	cli.WantGone(t, []int{pid})
	if !strings.Contains(l.Stderr.String(), "lost: it was released") {
		t.Errorf("stderr: %s", l.Stderr)
	}
	return l.Written()[1:]
}

// The command's exit status is the wrapper's, and its arguments are its own.
func TestExitStatusAndArguments(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	plain := filepath.Join(t.TempDir(), "plain")
	if err := os.WriteFile(plain, []byte("no program\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	garbage := filepath.Join(t.TempDir(), "garbage")
	if err := os.WriteFile(garbage, []byte("no\x00program\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	script := filepath.Join(t.TempDir(), "script")
	if err := os.WriteFile(script, []byte(`echo "$0 [$1] $FENCEPOST_LEASE"; exit 5`), 0o700); err != nil {
		t.Fatal(err)
	}
	crlf := filepath.Join(t.TempDir(), "crlf")
	if err := os.WriteFile(crlf, []byte("#!/bin/sh\r\ntrue\r\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Run("environment", func(t *testing.T) { lockEnvironment(t, c) })
	t.Run("dot in PATH", func(t *testing.T) {
		cmd := exec.Command(c.Program, "lock", "dot", "--endpoints", c.Endpoints(), "--", "script")
		cmd.Dir, cmd.Env = filepath.Dir(script), []string{"PATH=."}
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 5 {
			t.Errorf("%s: %s", cmd.ProcessState, out)
		}
	})
	t.Run("stdin", func(t *testing.T) { lockPassesStdin(t, c) })
	c.API.Acquire("held", time.Hour)
	echo := `for a; do printf "[%s]\n" "$a"; done`
	for _, tt := range []struct {
		name string
		args []string
		code int
		want []string // on stdout
		errs string   // in stderr
	}{
		{name: "success", args: []string{"a", "--", "true"}},
		{name: "its own code", args: []string{"a", "--", "sh", "-c", "exit 7"}, code: 7},
		{name: "one of ours", args: []string{"a", "--", "sh", "-c", "exit 255"}, code: 255},
		{name: "signal", args: []string{"a", "--", "sh", "-c", "kill -9 $$"}, code: 137},
		{name: "not found", args: []string{"a", "--", "no-such-command"}, code: 127, errs: "no-such-command"},
		{name: "no such file", args: []string{"a", "--", "/no/such/command"}, code: 127, errs: "/no/such/command"},
		{name: "a command line", args: []string{"a", "--", "echo hi"}, code: 127, errs: "no shell: give the program and its arguments as separate words, or write -- sh -c 'echo hi'\n"},
		{name: "a command line and more", args: []string{"a", "--", "ls /tmp", "a"}, code: 127, errs: "sh -c 'ls /tmp a'\n"},
		{name: "no permission", args: []string{"a", "--", plain}, code: 126, errs: "permission denied"},
		{name: "no program", args: []string{"a", "--", garbage}, code: 126, errs: "exec format error"},
		{name: "script without #!", args: []string{"a", "--", script, "two words"}, code: 5, want: []string{script + " [two words] a"}},
		{name: "script with CRLF", args: []string{"a", "--", crlf}, code: 127, errs: `"#!/bin/sh\r"`},
		{name: "work left running", args: []string{"a", "--", "sh", "-c", "sleep 600 &"}, errs: "that the command left running"},
		{name: "directory", args: []string{"a", "--", "/"}, code: 126},
		{
			name: "arguments", args: []string{"--ttl", "5s", "a", "--", "sh", "-c", echo, "sh", "-v", "--ttl", "two words", `"quoted"`, "$HOME", "", "--", "*"},
			want: []string{"[-v]", "[--ttl]", "[two words]", `["quoted"]`, "[$HOME]", "[]", "[--]", "[*]"},
		},
		{name: "held", args: []string{"held", "--wait", "0s", "--", "echo", "ran"}, code: exitNotAcquired, errs: "test holds it with token"},
		{name: "held for longer than the wait", args: []string{"held", "--wait", "200ms", "--", "echo", "ran"}, code: exitNotAcquired, errs: "not acquired"},
		{name: "no node", args: []string{"a", "--wait", "0s", "--timeout", "300ms", "--endpoints", "http://127.0.0.1:1", "--", "echo", "ran"}, code: exitNotAcquired, errs: "nothing was changed"},
		{name: "not found and held", args: []string{"held", "--", "no-such-command"}, code: 127},
		{name: "no dash", args: []string{"a", "true"}, code: exitUsage, errs: "then --"},
		{name: "no name", args: []string{"--", "true"}, code: exitUsage, errs: "then --"},
		{name: "no command", args: []string{"a", "--"}, code: exitUsage, errs: "then --"},
		{name: "ttl", args: []string{"a", "--ttl", "0s", "--", "true"}, code: exitUsage, errs: "--ttl"},
		{name: "slots", args: []string{"sem", "--slots", "2", "--take", "2", "--grace", "1s", "--holder", "me", "--", "true"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := cli.LockAt(t, c, tt.args...)
			l.WantExit(tt.code)
			if got := l.Written(); !slices.Equal(got, tt.want) {
				t.Errorf("stdout %q, want %q", got, tt.want)
			}
			if tt.errs == "" {
				testtools.NeedLinux(t, "a lock that prints no warning")
			}
			if got := l.Stderr.String(); !strings.Contains(got, tt.errs) || (tt.errs == "" && tt.code < 3 && got != "") {
				t.Errorf("stderr %q, want %q in it", got, tt.errs)
			}
		})
	}
	wantFree(t, c, "a")
}

// A lock that is told to end while it waits gives its place back.
func lockEndedWhileItWaits(t *testing.T, c *nodes.TestCluster) {
	t.Parallel()
	c.API.Acquire("busy", time.Hour)
	for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT} {
		l := cli.LockAt(t, c, "busy", "--", "echo", "ran")
		c.API.AwaitQueue("busy", 1)
		l.Signal(s)
		l.WantExit(exitNotAcquired)
		if got := l.Written(); len(got) > 0 {
			t.Errorf("%s: the command ran", s)
		}
		if a := c.Nodes[0].Do("GET", "/v1/leases/busy", ""); a.Number("queue_length") != 0 {
			t.Errorf("%s: it still stands in the queue: %s", s, a)
		}
	}
}

// What the command runs finds lease, token and cluster in its environment, and not
// the flags of the lock around it.
func lockEnvironment(t *testing.T, c *nodes.TestCluster) {
	t.Parallel()
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints(), "FENCEPOST_TTL=7s", "FENCEPOST_HOLDER=outer", "FENCEPOST_TIMEOUT=9s", "FENCEPOST_TOKEN=1", "FENCEPOST_AUTH_TOKEN=outer")
	script := `set -e
echo "$FENCEPOST_LEASE ${FENCEPOST_TTL-none} ${FENCEPOST_HOLDER-none} $FENCEPOST_TIMEOUT $FENCEPOST_AUTH_TOKEN"
[ "$FENCEPOST_ENDPOINTS" = "$2" ]
"$1" kv put env/key value >/dev/null
"$1" kv get env/key; echo
"$1" renew env/lease >/dev/null
"$1" lock env/inner -- sh -c 'echo "$FENCEPOST_LEASE"; [ "$FENCEPOST_TOKEN" -gt "$0" ]' "$FENCEPOST_TOKEN"
"$1" leases env/lease -o json`
	l := cli.StartLock(t, c.Program, env, "env/lease", "--auth-token", "secret", "--", "sh", "-c", script, "sh", c.Program, c.Endpoints())
	l.WantExit(0)
	got := l.Written()
	if len(got) < 3 || !slices.Equal(got[:3], []string{"env/lease none none 9s secret", "value", "env/inner"}) {
		t.Errorf("got %q", got)
	}
	if all := strings.Join(got, "\n"); !strings.Contains(all, `"ttl_ms": 7000`) || !strings.Contains(all, `"holder": "outer"`) {
		t.Errorf("the lease does not have what the environment asked for:\n%s", all)
	}
}

// Nothing of it is eaten, and nothing is in between: a lock in a pipe passes bytes.
func lockPassesStdin(t *testing.T, c *nodes.TestCluster) {
	t.Parallel()
	cmd := exec.Command(c.Program, "lock", "pipe", "--endpoints", c.Endpoints(), "--", "cat")
	want := strings.Repeat("line\x00\n", 50_000)
	cmd.Stdin = strings.NewReader(want)
	got, err := cmd.Output()
	if err != nil || string(got) != want {
		t.Errorf("%d of %d bytes came through: %v", len(got), len(want), err)
	}
}

func wantFree(t *testing.T, c *nodes.TestCluster, name string) {
	t.Helper()
	if a := c.Nodes[0].Do("GET", "/v1/leases/"+name, ""); a.Status != 200 || a.Body["held"] != false {
		t.Errorf("lease %s is not free: %s", name, a)
	}
}
