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

const (
	answerTimeout = 2 * time.Minute // ends a test that hangs; a busy machine stays far below it
	exitUsage     = 2
	howToGetIt    = "Install fencepost 0.3.0 or newer, or run 'make build' in its sources. " +
		"Then put the program on the PATH, or set FENCEPOST_BIN to its path"
)

type request struct {
	Op    string `json:"op"`
	Name  string `json:"name"`
	Token uint64 `json:"token"`
}

type answer struct {
	Endpoints []string // of the first line, which comes unasked
	Error     string
	Tokens    []uint64
	Successor struct {
		Holder      string
		Slots, Take uint64
	}
}

// process is 'fencepost dev --control'. It ends, and removes its data, when this process does.
type process struct {
	cmd      *exec.Cmd
	wait     func() error
	log      bytes.Buffer // read only after wait
	endpoint string

	mu       sync.Mutex // held from a request to its answer
	requests io.WriteCloser
	answers  *json.Decoder
}

// isSetting says whether a NAME=value of the environment could configure a client or a node.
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

// startProcess returns when the node is ready.
func startProcess() (*process, error) {
	program, err := findProgram()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(program, "dev", "--control", "--nodes", "1", "--port", "0", "-o", "json")
	p := &process{cmd: cmd, wait: sync.OnceValue(cmd.Wait)}
	cmd.Env = environWithoutSettings()
	cmd.Stderr = &p.log
	cmd.SysProcAttr = ownSession()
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

func (p *process) read() (a answer, err error) {
	timeout := p.killLater()
	err = p.answers.Decode(&a)
	if !timeout.Stop() {
		return a, fmt.Errorf("%s dev has not answered within %s", p.cmd.Path, answerTimeout)
	}
	if err == nil {
		return a, nil
	}
	p.stop()
	log := strings.TrimSpace(p.log.String())
	if p.cmd.ProcessState.ExitCode() == exitUsage && strings.Contains(log, "unknown flag") {
		return a, fmt.Errorf("%s is too old for this fixture. %s", p.cmd.Path, howToGetIt)
	}
	return a, fmt.Errorf("%s dev has not answered (%w), and has ended with %s: %s", p.cmd.Path, err, p.cmd.ProcessState, log)
}

func (p *process) stop() {
	defer p.killLater().Stop()
	p.requests.Close()
	_ = p.wait() // the test's own calls show whether the node has failed
}

func (p *process) killLater() *time.Timer {
	return time.AfterFunc(answerTimeout, func() { _ = p.cmd.Process.Kill() })
}
