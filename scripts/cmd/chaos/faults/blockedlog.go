//go:build linux

package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// blockedLog is the fault block-stderr: the leader's stderr is a pipe that is full and that nobody
// reads, and it has something to say. Serving must go on.
type blockedLog struct {
	r     *rand.Rand
	n     int
	pipes map[*testbed.Node]*logPipe
	times []blocked
}

// A blocked time is one in which a log was; from is a while later, when whoever has
// to take over has done so.
type blocked struct {
	what     string
	from, to int64
}

const (
	fullBound = 10 * time.Second
	// blockedGrace is how long service may be gone when the log blocks.
	blockedGrace = 3 * time.Second
	pipeBytes    = 4096 // the least that the kernel gives
)

// Prepare gives each node a pipe in place of its file; they are read until a hit.
func (a *blockedLog) Prepare(_ context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.pipes = make(map[*testbed.Node]*logPipe)
	undo = func() error {
		var errs []error
		for _, p := range a.pipes {
			errs = append(errs, p.close())
		}
		return errors.Join(errs...)
	}
	for _, n := range c.Nodes {
		p, err := newLogPipe(n.Log)
		if err != nil {
			return undo, err
		}
		a.pipes[n] = p
		n.Wrap = func(cmd *exec.Cmd) *exec.Cmd {
			cmd.Stderr = p.w
			return cmd
		}
	}
	return undo, nil
}

func (a *blockedLog) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0) // not claimed: a node whose log is blocked counts as healthy
	if err != nil {
		return nil, err
	}
	p := a.pipes[l.Node]
	at := c.Recorder.Now()
	if err := p.block(ctx); err != nil {
		p.unblock()
		return nil, err
	}
	// What is no member is logged by all versions; that this one is stuck then is
	// seen by its further members.
	for range 3 {
		knock(l.Node)
	}
	what := fmt.Sprintf("nobody reads what %s logs, which led in term %d", l.Node.Name, l.Term)
	// In every other case it has more to say, and by its main loop.
	a.n++
	var victim *testbed.Node
	if a.n%2 == 0 {
		if victim = testbed.Claim(c.Others(l.Node)...); victim != nil {
			what += ", and " + victim.Name + " is killed"
			err = victim.Kill()
		}
	}
	full := c.Recorder.Now()
	return &landing{
		at: at, what: what, hold: blockedGrace + testbed.Between(a.r, 2*time.Second, 4*time.Second),
		heal: func(ctx context.Context) (string, error) {
			a.times = append(a.times, blocked{what, full + int64(blockedGrace), c.Recorder.Now()})
			evidence := fmt.Sprintf("%d bytes in its pipe", p.waiting())
			ready, _, errReady := c.Ask(ctx, l.Node.HTTP, "/readyz")
			if errReady != nil {
				evidence += ", no answer to /readyz"
			} else if ready != http.StatusOK {
				evidence += ", not ready"
			}
			p.unblock()
			if victim != nil {
				defer victim.Release()
				err = errors.Join(err, victim.EnsureRunning(ctx))
			}
			return evidence, errors.Join(err, l.Node.EnsureRunning(ctx))
		},
	}, nil
}

// knock speaks to a node's Raft port as no member does.
func knock(n *testbed.Node) {
	c, err := net.DialTimeout("tcp", n.Raft, testbed.AskBound)
	if err != nil {
		return
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(200 * time.Millisecond))
	c.Write(bytes.Repeat([]byte("x"), 256))
	c.Read(make([]byte, 1))
}

func (a *blockedLog) Verdicts(e *judge.Evidence) []*check.Verdict {
	v := &check.Verdict{Name: "service goes on while a log is blocked", Note: fmt.Sprintf("%d times", len(a.times))}
	for _, t := range a.times {
		count := 0
		for _, x := range e.History.Exchanges {
			if x.Method != http.MethodGet && x.Status == http.StatusOK && x.Start >= t.from && x.End <= t.to {
				count++
			}
		}
		if count == 0 {
			v.Find("%s: in the %s after the first %s nothing was acknowledged", t.what, time.Duration(t.to-t.from).Round(time.Millisecond), blockedGrace)
		}
	}
	return []*check.Verdict{v}
}

// A logPipe takes what a node logs to its file, unless it is blocked.
type logPipe struct {
	r, w *os.File
	log  *os.File
	done chan struct{}

	mu      sync.Mutex // guards blocked
	open    *sync.Cond // it has changed
	blocked bool
}

func newLogPipe(log string) (*logPipe, error) {
	// Not os.Pipe: the node gets the same end that we have, and it must block.
	var fds [2]int
	if err := syscall.Pipe2(fds[:], syscall.O_CLOEXEC); err != nil {
		return nil, err
	}
	p := &logPipe{r: os.NewFile(uintptr(fds[0]), "pipe"), w: os.NewFile(uintptr(fds[1]), "pipe"), done: make(chan struct{})}
	p.open = sync.NewCond(&p.mu)
	if _, err := unix.FcntlInt(uintptr(fds[1]), unix.F_SETPIPE_SZ, pipeBytes); err != nil {
		return nil, errors.Join(err, p.r.Close(), p.w.Close())
	}
	var err error
	if p.log, err = os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
		return nil, errors.Join(err, p.r.Close(), p.w.Close())
	}
	go p.drain()
	return p, nil
}

func (p *logPipe) drain() {
	defer close(p.done)
	buffer := make([]byte, 64<<10)
	for {
		p.mu.Lock()
		for p.blocked {
			p.open.Wait()
		}
		p.mu.Unlock()
		n, err := p.r.Read(buffer)
		p.log.Write(buffer[:n])
		if err != nil {
			return
		}
	}
}

func (p *logPipe) set(blocked bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.blocked = blocked
	p.open.Broadcast()
}

func (p *logPipe) unblock() { p.set(false) }

// block stops the reading, and fills the pipe until it takes no more.
func (p *logPipe) block(ctx context.Context) error {
	p.set(true)
	filler := bytes.Repeat([]byte("chaos fills this pipe\n"), 16)
	go func() {
		for {
			p.mu.Lock()
			blocked := p.blocked
			p.mu.Unlock()
			if !blocked {
				return
			}
			p.w.Write(filler) // waits until the pipe is read again
		}
	}()
	for began, last := time.Now(), -1; time.Since(began) < fullBound; {
		if err := testbed.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
		got := p.waiting()
		if got > pipeBytes/2 && got == last {
			return nil
		}
		last = got
	}
	return fmt.Errorf("%w: the pipe did not fill", testbed.ErrMissed)
}

// waiting is how many bytes are in the pipe.
func (p *logPipe) waiting() int {
	n, _ := unix.IoctlGetUint32(int(p.r.Fd()), unix.TIOCINQ)
	return int(n)
}

// close is for when the node has ended.
func (p *logPipe) close() error {
	p.unblock()
	err := p.w.Close()
	<-p.done
	return errors.Join(err, p.r.Close(), p.log.Close())
}
