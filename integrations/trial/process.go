package trial

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"fencepost/client"
)

const (
	endpointsVariable = "FENCEPOST_ENDPOINTS"
	programVariable   = "FENCEPOST_TRIAL_PROGRAM"
)

// A Program is the code that a test's child process runs. It reports each event by printing a line.
type Program func(c *client.Client) error

// Main implements a package's TestMain. Normally it runs the tests. [Processes.Start] runs the test binary again as a
// child process, and there Main runs one of the programs instead.
func Main(m *testing.M, programs map[string]Program) {
	name := os.Getenv(programVariable)
	if name == "" {
		os.Exit(m.Run())
	}
	c, err := client.New(strings.Split(os.Getenv(endpointsVariable), ","))
	if err == nil {
		err = programs[name](c)
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

// Processes is a group of child processes that a test can pause and kill. They are numbered from 0, in the order in
// which they were started.
type Processes struct {
	cluster *Cluster
	all     []*exec.Cmd

	mu   sync.Mutex // guards said
	said []Line
}

// A Line is a line of output. By is the number of the process that printed it.
type Line struct {
	By   int
	Text string
}

// Processes returns an empty group of processes. They are killed when the test ends.
func (c *Cluster) Processes() *Processes {
	p := &Processes{cluster: c}
	c.t.Cleanup(func() {
		for i := range p.all {
			p.Kill(i)
		}
	})
	return p
}

// Start runs the named program in a new process, and adds env to its environment.
func (p *Processes) Start(program string, env ...string) {
	p.cluster.t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(append(p.cluster.env, programVariable+"="+program), env...)
	cmd.Stdout, cmd.Stderr = &output{p: p, by: len(p.all)}, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		p.cluster.t.Fatal(err)
	}
	p.all = append(p.all, cmd)
}

// Stop sends SIGSTOP, and waits until all threads have stopped: on a busy machine, that can take a while.
func (p *Processes) Stop(by int) {
	p.cluster.t.Helper()
	p.signal(by, syscall.SIGSTOP)
	var state syscall.WaitStatus
	if _, err := syscall.Wait4(p.all[by].Process.Pid, &state, syscall.WUNTRACED, nil); err != nil || !state.Stopped() {
		p.cluster.t.Fatalf("process %d has not stopped: %v, %v", by, state, err)
	}
}

// Continue resumes a stopped process.
func (p *Processes) Continue(by int) {
	p.cluster.t.Helper()
	p.signal(by, syscall.SIGCONT)
}

func (p *Processes) signal(by int, s syscall.Signal) {
	p.cluster.t.Helper()
	if err := p.all[by].Process.Signal(s); err != nil {
		p.cluster.t.Fatalf("process %d has ended by itself: %v", by, err)
	}
}

// Kill kills a process with SIGKILL, and waits for it. Afterwards, Lines includes all its output.
func (p *Processes) Kill(by int) {
	p.all[by].Process.Kill() // it fails only if it has ended
	p.all[by].Wait()
}

// Lines returns the lines that all processes have printed so far.
func (p *Processes) Lines() []Line {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.said
}

// Await returns the first line that matches, and waits for one if necessary. It ignores the lines before index from.
func (p *Processes) Await(what string, from int, matches func(Line) bool) (found Line) {
	p.cluster.t.Helper()
	Eventually(p.cluster.t, what, func() bool {
		for lines := p.Lines(); from < len(lines); from++ {
			if found = lines[from]; matches(found) {
				return true
			}
		}
		return false
	})
	return found
}

type output struct {
	p    *Processes
	by   int
	rest string // of a line that is not complete
}

func (o *output) Write(b []byte) (int, error) {
	lines := strings.Split(o.rest+string(b), "\n")
	o.rest = lines[len(lines)-1]
	o.p.mu.Lock()
	defer o.p.mu.Unlock()
	for _, text := range lines[:len(lines)-1] {
		o.p.said = append(o.p.said, Line{o.by, text})
	}
	return len(b), nil
}
