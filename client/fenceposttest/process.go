package fenceposttest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"
)

// This file runs the test's node as a child process, 'fencepost dev --control'. The test controls that process by
// writing JSON requests to its stdin, and reads one JSON answer for each from its stdout.

const (
	answerTimeout = 2 * time.Minute // after this, a process that hangs is killed; even a busy machine needs far less
	howToGetIt    = "Install fencepost, or run 'make build' in its sources. " +
		"Then put the program on the PATH, or set FENCEPOST_BIN to its path"
)

// A request tells the process to "revoke" or "replace" the holders of the named lease. Token 0 means all holders.
type request struct {
	Op    string `json:"op"`
	Name  string `json:"name"`
	Token uint64 `json:"token"`
}

// An answer is one line of the process's stdout.
type answer struct {
	Endpoints []string // set only in the first line, which the process prints when it is ready
	Error     string
	Tokens    []uint64 // the tokens of the holders that were revoked or replaced
	Successor struct { // after "replace", the options with which the successor must acquire the lease
		Holder      string
		Slots, Take uint64
	}
}

// A process is a running 'fencepost dev --control'. When the test's process exits, it exits too, and removes its data.
type process struct {
	cmd      *exec.Cmd
	wait     func() error // cmd.Wait, but may be called more than once
	log      bytes.Buffer // the process's stderr; read it only after wait has returned
	endpoint string

	mu       sync.Mutex // held from a request to its answer
	requests io.WriteCloser
	answers  *json.Decoder
}

// isSetting reports whether an environment entry, NAME=value, could configure a client or a node.
func isSetting(pair string) bool {
	return strings.HasPrefix(pair, "FENCEPOST_") && !strings.HasPrefix(pair, "FENCEPOST_BIN=")
}

func environWithoutSettings() []string { return slices.DeleteFunc(os.Environ(), isSetting) }

func findProgram() (string, error) {
	given := os.Getenv("FENCEPOST_BIN")
	program, err := exec.LookPath(cmp.Or(given, "fencepost"))
	switch {
	case err == nil:
		return program, nil
	case given != "":
		return "", fmt.Errorf("FENCEPOST_BIN is %s, which is not a program. %s", given, howToGetIt)
	}
	return "", fmt.Errorf("the program fencepost is not on the PATH. %s", howToGetIt)
}

// startProcess starts a node on free ports, and returns when it is ready.
func startProcess() (*process, error) {
	program, err := findProgram()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(program, "dev", "--control", "--nodes", "1", "--port", "0", "-o", "json")
	p := &process{cmd: cmd, wait: sync.OnceValue(cmd.Wait)}
	cmd.Env = environWithoutSettings()
	cmd.Stderr = &p.log
	cmd.SysProcAttr = ownSession() // on Unix, so that it can still remove its data if the test's process group is killed
	if p.requests, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.answers = json.NewDecoder(stdout)
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("%w. %s", err, howToGetIt)
	}
	ready, err := p.read()
	if err == nil && len(ready.Endpoints) == 0 {
		err = fmt.Errorf("%s dev has printed no endpoints", program)
	}
	if err != nil {
		p.stop()
		return nil, err
	}
	p.endpoint = ready.Endpoints[0]
	return p, nil
}

// control sends one request, and returns its answer.
func (p *process) control(req request) (answer, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = json.NewEncoder(p.requests).Encode(req) // if the process has exited, read reports why
	a, err := p.read()
	if err == nil && a.Error != "" {
		err = errors.New(a.Error)
	}
	return a, err
}

// read returns the next answer. If there is none, it stops the process, and returns an error that explains why.
func (p *process) read() (a answer, err error) {
	timeout := p.killLater()
	err = p.answers.Decode(&a)
	if !timeout.Stop() { // the timer has fired, and killed the process
		return a, fmt.Errorf("%s dev has not answered within %s", p.cmd.Path, answerTimeout)
	}
	if err == nil {
		return a, nil
	}
	p.stop()
	log := strings.TrimSpace(p.log.String())
	return a, fmt.Errorf("%s dev has not answered (%w), and has ended with %s: %s", p.cmd.Path, err, p.cmd.ProcessState, log)
}

// stop closes the process's stdin, which makes it exit, and waits for that. It kills a process that takes too long.
func (p *process) stop() {
	defer p.killLater().Stop() // starts the timer now, and stops it on return
	p.requests.Close()
	_ = p.wait() // the exit status is ignored: the test's own calls show whether the node has failed
}

// killLater kills the process after answerTimeout, unless the returned timer is stopped first.
func (p *process) killLater() *time.Timer {
	return time.AfterFunc(answerTimeout, func() { _ = p.cmd.Process.Kill() })
}
