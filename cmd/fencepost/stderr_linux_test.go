package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// warned makes every command print a warning before it does anything else.
const warned = "FENCEPOST_TIMEOUTT=1"

// fullPipe returns a pipe that takes no more byte. Its writing end blocks, as a shell's does.
func fullPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	r, w = pipeEnds(t)
	size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.WriteString(strings.Repeat("\n", size)); err != nil {
		t.Fatal(err)
	}
	return r, w
}

func stalledPipe(t *testing.T) *os.File {
	_, w := fullPipe(t)
	return w
}

func closedPipe(t *testing.T) *os.File {
	r, w := pipeEnds(t)
	r.Close()
	return w
}

// witnessFile shows that a case prints something, and so meets the fault of the two pipes.
func witnessFile(t *testing.T) *os.File {
	f, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if info, err := f.Stat(); err != nil || info.Size() == 0 {
			t.Errorf("nothing was printed: %v", err)
		}
		f.Close()
	})
	return f
}

// A piped is a command whose stdout is a file, and whose stderr the test has chosen.
type piped struct {
	*exec.Cmd
	t     *testing.T
	out   string // path
	ended chan struct{}
}

func newPiped(t *testing.T, c *nodes.TestCluster, stderr *os.File, args ...string) *piped {
	t.Helper()
	p := &piped{Cmd: exec.Command(c.Program, args...), t: t, out: filepath.Join(t.TempDir(), "out"), ended: make(chan struct{})}
	out, err := os.Create(p.out)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { out.Close() })
	p.Env = append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints(), "FENCEPOST_TIMEOUT=2m", warned)
	p.Stdout = out
	p.Stderr = stderr
	return p
}

func (p *piped) start() *piped {
	p.t.Helper()
	if err := p.Start(); err != nil {
		p.t.Fatal(err)
	}
	go func() {
		p.Wait()
		close(p.ended)
	}()
	p.t.Cleanup(func() {
		p.Process.Kill()
		<-p.ended
	})
	return p
}

// await waits for a condition, which must come about before the command ends.
func (p *piped) await(what string, done func() bool) {
	p.t.Helper()
	poll.Within(p.t, time.Minute, what, func() bool {
		select {
		case <-p.ended:
			if !done() {
				p.t.Fatalf("before %s: %s", what, p.ProcessState)
			}
			return true
		default:
			return done()
		}
	})
}

// line waits for the first line of stdout.
func (p *piped) line() (first string) {
	p.t.Helper()
	p.await("it prints a line", func() (complete bool) {
		written, _ := os.ReadFile(p.out)
		first, _, complete = strings.Cut(string(written), "\n")
		return complete
	})
	return first
}

func (p *piped) token() uint64 {
	p.t.Helper()
	token, err := strconv.ParseUint(p.line(), 10, 64)
	if err != nil {
		p.t.Fatal(err)
	}
	return token
}

func (p *piped) awaitQueued(c *nodes.TestCluster, name string) {
	p.t.Helper()
	p.await("it waits", func() bool { return c.Nodes[0].Do("GET", "/v1/leases/"+name, "").Number("queue_length") == 1 })
}

func (p *piped) wantEnd(want string) {
	p.t.Helper()
	select {
	case <-p.ended:
	case <-time.After(time.Minute):
		p.t.Fatal("it does not end")
	}
	if got := p.ProcessState.String(); got != want {
		p.t.Errorf("got %s, want %s", got, want)
	}
}

func (p *piped) wantExit(code int) {
	p.t.Helper()
	p.wantEnd(fmt.Sprint("exit status ", code))
}

// unreadCases run a command with a stderr that may take nothing. name is for their lease.
var unreadCases = map[string]func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string){
	"a standby runs its job and forwards TERM": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		token := c.API.Acquire(name, time.Hour)
		p := newPiped(t, c, stderr, "lock", name, "--wait", "forever", "--ttl", "1h", "--", "sh", "-c", "echo began; exec sleep 600").start()
		p.awaitQueued(c, name)
		c.API.Release(name, token)
		p.line()
		p.Process.Signal(syscall.SIGTERM)
		p.wantExit(128 + 15)
		wantFree(t, c, name)
	},
	"a standby ends on TERM": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		c.API.Acquire(name, time.Hour)
		p := newPiped(t, c, stderr, "lock", name, "--wait", "forever", "--", "true").start()
		p.awaitQueued(c, name)
		p.Process.Signal(syscall.SIGTERM)
		p.wantExit(exitNotAcquired)
	},
	"the lease is lost": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		p := newPiped(t, c, stderr, "lock", name, "--ttl", "6s", "--", "sh", "-c", "echo $FENCEPOST_TOKEN; exec sleep 600").start()
		c.API.Release(name, p.token())
		p.wantExit(exitLost)
	},
	"a run is skipped": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		newPiped(t, c, closedPipe(t), "lock", name, "--once-for", "today", "--ttl", "1h", "--", "true").start().wantExit(exitDone)
		newPiped(t, c, stderr, "lock", name, "--once-for", "today", "--", "false").start().wantExit(exitDone)
	},
	"a flag is wrong": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		newPiped(t, c, stderr, "lock", name, "--no-such-flag", "--", "true").start().wantExit(exitUsage)
	},
	"acquire prints its token": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		p := newPiped(t, c, stderr, "acquire", name, "--ttl", "1h", "-o", "token").start()
		p.token()
		p.wantExit(exitDone)
	},
	"renew renews": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		token := c.API.Acquire(name, time.Hour)
		newPiped(t, c, stderr, "renew", name, "--token", number(token)).start().wantExit(exitDone)
	},
	"release releases": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, name string) {
		token := c.API.Acquire(name, time.Hour)
		newPiped(t, c, stderr, "release", name, "--token", number(token)).start().wantExit(exitDone)
	},
	"bench measures": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, _ string) {
		newPiped(t, c, stderr, "bench", "--works", "read", "--clients", "1", "--duration", "100ms").start().line()
	},
	"a server exits with its error": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, _ string) {
		newPiped(t, c, stderr, "server", "--expect", "1", "--data-dir", t.TempDir(), "--http-addr", c.Nodes[0].HTTP).start().wantExit(exitRefused)
	},
	"dev serves and stops although stdout takes nothing either": func(t *testing.T, c *nodes.TestCluster, stderr *os.File, _ string) {
		port := devPort(t)
		p := newPiped(t, c, stderr, "dev", "--nodes", "1", "--port", fmt.Sprint(port))
		p.Stdout = stderr
		p.start()
		node := "http://127.0.0.1:" + fmt.Sprint(port)
		p.await("it serves", func() bool {
			code, _, _ := command(t, "", "acquire", "a", "--endpoints", node)
			return code == exitDone
		})
		p.Process.Signal(syscall.SIGTERM)
		p.wantExit(exitDone)
	},
}

func TestAReaderThatStallsOrLeavesStopsNoWork(t *testing.T) {
	if testing.Short() {
		t.Skip("long: starts many processes, which wait for their reader")
	}
	t.Parallel()
	c := testtools.StartNodes(t, 1, "--disk-bound", "1h")
	for fault, pipe := range map[string]func(*testing.T) *os.File{"stalled": stalledPipe, "closed": closedPipe, "read": witnessFile} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			// The cases mostly wait, so they share one of the slots for parallel tests.
			var cases sync.WaitGroup
			for what, run := range unreadCases {
				name := fault + "/" + strings.ReplaceAll(what, " ", "-")
				cases.Go(func() { t.Run(what, func(t *testing.T) { run(t, c, pipe(t), name) }) })
			}
			cases.Wait()
		})
	}
}

func TestAReaderThatReturnsGetsTheMessagesInOrder(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1, "--disk-bound", "1h")
	r, w := fullPipe(t)
	p := newPiped(t, c, w, "lock", "late", "--ttl", "1h", "--", "sh", "-c", "echo began; exec sleep 600").start()
	p.line()
	p.Process.Signal(syscall.SIGTSTP)

	r.SetReadDeadline(time.Now().Add(time.Minute))
	lines := bufio.NewScanner(r)
	for _, want := range []string{"FENCEPOST_TIMEOUTT is ignored", "it cannot be suspended"} {
		for lines.Scan() && lines.Text() == "" { // what has filled the pipe
		}
		if !strings.Contains(lines.Text(), want) {
			t.Fatalf("got %q, %v, want %q", lines.Text(), lines.Err(), want)
		}
	}
}

// Under bash, lock dies of its job's INT, and does not return.
func TestLockWaitsForTheReaderBeforeItEnds(t *testing.T) {
	if testing.Short() {
		t.Skip("long: waits for a reader")
	}
	t.Parallel()
	testtools.Need(t, "bash")
	c := testtools.StartNodes(t, 1, "--disk-bound", "1h")
	var cases sync.WaitGroup
	for job, code := range map[string]int{"exit 7": 7, "kill -INT $$": 130} {
		cases.Go(func() {
			t.Run(job, func(t *testing.T) {
				p := newPiped(t, c, stalledPipe(t))
				p.Path = "/bin/bash"
				p.Args = []string{"bash", "-c", `"$0" lock "$1" --ttl 1h -- sh -c "echo began; read line; $1"; exit $?`, c.Program, job}
				stdin, goOn := pipeEnds(t)
				p.Stdin = stdin
				p.start().line()
				began := time.Now()
				goOn.Close()
				p.wantExit(code)
				if took := time.Since(began); took < 2*time.Second {
					t.Errorf("it ended after %s", took)
				}
			})
		})
	}
	cases.Wait()
}

func TestDevStopsWhileItsAnnouncementIsStalled(t *testing.T) {
	if testing.Short() {
		t.Skip("long: waits for a reader")
	}
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	said, stdout := io.Pipe()
	defer said.Close()
	ended := make(chan int, 1)
	go func() { ended <- run(ctx, []string{"dev", "--nodes", "1", "--port", "0"}, nil, stdout, io.Discard) }()
	go func() {
		said.Read(make([]byte, 1)) // the rest of that write stays blocked
		interrupt()
	}()
	select {
	case code := <-ended:
		if code != exitDone {
			t.Errorf("exit %d", code)
		}
	case <-time.After(time.Minute):
		t.Error("it does not end")
	}
}

// net/http logs the bytes that follow an answer, and then closes the connection.
func TestALibrarysMessageDoesNotEndLock(t *testing.T) {
	t.Parallel()
	logged := make(chan struct{})
	n := newFakeNode(t, map[string]http.HandlerFunc{"POST /v1/leases/a/acquire": func(w http.ResponseWriter, _ *http.Request) {
		defer close(logged)
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		const grant = `{"name":"a","token":7,"ttl_ms":3600000,"expires_in_ms":3600000}`
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s and more", len(grant), grant)
		io.Copy(io.Discard, conn)
	}})
	c := &nodes.TestCluster{Cluster: &nodes.Cluster{Program: testtools.Program(t)}}
	p := newPiped(t, c, closedPipe(t), "lock", "a", "--ttl", "1h", "--endpoints", n.URL, "--", "sh", "-c", "echo began; exec sleep 600").start()
	p.line()
	select {
	case <-logged:
	case <-time.After(time.Minute):
		t.Fatal("the connection stays open")
	}
	p.Process.Signal(syscall.SIGTERM)
	p.wantExit(128 + 15)
}

func TestTheJobKeepsItsSignalsAndDescriptors(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1, "--disk-bound", "1h")
	const describe = `echo $(grep -h -e SigIgn -e SigBlk -e flags /proc/self/status /proc/self/fdinfo/2) $(ls /proc/self/fd); echo gone >&2`
	stderr := closedPipe(t)
	alone := newPiped(t, c, stderr)
	alone.Path = "/bin/sh"
	alone.Args = []string{"sh", "-c", describe}
	alone.start().wantEnd("signal: broken pipe")

	locked := newPiped(t, c, stderr, "lock", "same", "--ttl", "1h", "--", "sh", "-c", describe).start()

	locked.wantExit(128 + int(syscall.SIGPIPE))
	if got, want := locked.line(), alone.line(); got != want {
		t.Errorf("the job has %q, want %q", got, want)
	}
}

func TestAClosedStdoutStillEndsACommandWithSIGPIPE(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1, "--disk-bound", "1h")
	for _, args := range [][]string{{"acquire", "a"}, {"leases"}, {"lock", "--help"}} {
		p := newPiped(t, c, closedPipe(t), args...)
		p.Stdout = p.Stderr
		p.start().wantEnd("signal: broken pipe")
	}
}
