package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/server"
)

// processes manages the servers and workers of a demo, and the temporary directory that they write to. It is not
// safe for concurrent use.
type processes struct {
	program string // the path of this executable
	dir     string
	servers []*node
	urls    []string // the servers' HTTP URLs
	started []*child // all servers and workers
}

// A child is a process that the demo has started.
type child struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed when the process has exited
}

// A node is a server process.
type node struct {
	*child
	name, log string // the node's name, and the path of its log file
}

func newProcesses() (*processes, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}
	dir, err := os.MkdirTemp("", "fencepost-demo-")
	if err != nil {
		return nil, fmt.Errorf("make a directory for the data (TMPDIR says where): %w", err)
	}
	return &processes{program: program, dir: dir}, nil
}

// close kills all processes, including stopped ones, and removes their directory.
func (ps *processes) close() error {
	for _, p := range ps.started {
		p.kill()
	}
	if err := os.RemoveAll(ps.dir); err != nil {
		return fmt.Errorf("remove the demo's data: %w", err)
	}
	return nil
}

// start starts cmd in a process group of its own. So Ctrl-C reaches only the demo, which then kills its children. On
// Linux, the children also die if the demo is killed.
func (ps *processes) start(cmd *exec.Cmd) (*child, error) {
	// Remove the variables that would set the child's flags.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, "FENCEPOST_") })
	cmd.SysProcAttr = ownGroup()
	p := &child{cmd: cmd, exited: make(chan struct{})}
	started := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // the kernel kills the child when this thread exits, so keep it alive
		err := cmd.Start()
		started <- err
		if err == nil {
			cmd.Wait() // the exit status doesn't matter
			close(p.exited)
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", strings.Join(cmd.Args, " "), err)
	}
	ps.started = append(ps.started, p)
	return p, nil
}

func (p *child) pid() int { return p.cmd.Process.Pid }

// kill sends SIGKILL, and waits until the process has exited.
func (p *child) kill() {
	p.cmd.Process.Kill() // this fails only if the process has already exited
	<-p.exited
}

const demoServers = 3

// startServers starts a cluster on free ports, and waits until it is ready.
func (ps *processes) startServers(ctx context.Context) error {
	var addresses []string // two for each server: HTTP, and then Raft
	for i := range 2 * demoServers {
		address, err := server.ReserveAddress()
		if err != nil {
			return fmt.Errorf("find free ports: %w", err)
		}
		addresses = append(addresses, address)
		if i%2 == 0 {
			ps.urls = append(ps.urls, "http://"+address)
		}
	}
	for i := range demoServers {
		s := &node{name: fmt.Sprintf("n%d", i+1)}
		s.log = filepath.Join(ps.dir, s.name+".log")
		log, err := os.Create(s.log)
		if err != nil {
			return err
		}
		// --disk-bound is how long a write to the log may take before a node exits. TrialDiskBound is very long,
		// because these nodes share one disk, so none of them could do better than another.
		cmd := exec.Command(ps.program, "server", "--name", s.name, "--data-dir", filepath.Join(ps.dir, s.name),
			"--http-addr", addresses[2*i], "--raft-addr", addresses[2*i+1],
			"--peers", strings.Join(ps.urls, ","), "--expect", fmt.Sprint(demoServers), "--disk-bound", server.TrialDiskBound.String())
		cmd.Stdout, cmd.Stderr = log, log
		s.child, err = ps.start(cmd)
		log.Close()
		if err != nil {
			return err
		}
		ps.servers = append(ps.servers, s)
	}
	return ps.awaitServers(ctx)
}

// awaitServers waits until all servers are ready. It fails if one of them exits first.
func (ps *processes) awaitServers(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, s := range ps.servers {
		go func() {
			select {
			case <-s.exited:
				cancel(fmt.Errorf("server %s has ended by itself", s.name))
			case <-ctx.Done():
			}
		}()
	}
	if !server.AwaitReady(ctx, ps.urls) {
		return context.Cause(ctx)
	}
	return nil
}

// describeServers lists the servers' names and pids.
func (ps *processes) describeServers() string {
	var parts []string
	for _, s := range ps.servers {
		parts = append(parts, fmt.Sprintf("%s (pid %d)", s.name, s.pid()))
	}
	return strings.Join(parts, ", ")
}

// exitedServerLogs returns the end of the log of each server that has exited, as an error. That helps to explain why
// the story failed.
func (ps *processes) exitedServerLogs() error {
	const tail = 800 // bytes
	var errs []error
	for _, s := range ps.servers {
		select {
		case <-s.exited:
		default:
			continue
		}
		if b, err := os.ReadFile(s.log); err == nil && len(b) > 0 {
			errs = append(errs, fmt.Errorf("%s: %s", s.name, b[max(0, len(b)-tail):]))
		}
	}
	return errors.Join(errs...)
}
