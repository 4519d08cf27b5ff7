package orms

import (
	"bufio"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fencepost/client/fenceposttest"
	"fencepost/scripts/testkit/nodes"
)

// patience ends a test that hangs.
const patience = 2 * time.Minute

// startPatience is for what includes the start of a program, which takes a JVM long on a busy machine.
const startPatience = 10 * time.Minute

// A runner is a process that carries out jobs through one adapter.
type runner struct {
	*nodes.Process
	jobs    io.Writer
	answers chan []byte // closed when the process has exited
	started bool        // it has been given a job
}

// startRunner starts a runner, which is killed when the test ends.
func startRunner(t testing.TB, tools *Tools, a Adapter, node *fenceposttest.Server) *runner {
	t.Helper()
	cmd := a.command(t, tools)
	cmd.Args = append(cmd.Args, a.Name)
	cmd.Env = append(node.Environ(), cmd.Env...)
	jobs, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, stdout, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer stdout.Close()
	cmd.Stdout = stdout
	r := &runner{
		Process: &nodes.Process{Name: a.Name, Log: filepath.Join(t.TempDir(), "log")},
		jobs:    jobs,
		answers: make(chan []byte, 1),
	}
	if err := r.Launch(cmd, true); err != nil {
		t.Fatal(err)
	}
	r.EndWith(t)
	go r.readAnswers(output)
	return r
}

func (r *runner) readAnswers(output *os.File) {
	defer close(r.answers)
	defer output.Close()
	lines := bufio.NewReader(output)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		r.answers <- line
	}
}

func (r *runner) send(t testing.TB, j job) {
	t.Helper()
	if err := json.NewEncoder(r.jobs).Encode(j); err != nil {
		t.Fatalf("sending a job to %s: %v", r.Name, err)
	}
}

// run carries out a job. Meanwhile it runs the job's callbacks, on the test's goroutine.
func (r *runner) run(t testing.TB, j job, c *callbacks) answer {
	t.Helper()
	limit := patience
	if !r.started {
		limit = startPatience
	}
	r.started = true
	r.send(t, j)
	for {
		select {
		case callback := <-c.due:
			callback()
		case line, ok := <-r.answers:
			if !ok {
				t.Fatalf("%s has exited during the job:\n%s", r.Name, r.LogTail())
			}
			var a answer
			if err := json.Unmarshal(line, &a); err != nil {
				t.Fatalf("%s answered %q: %v", r.Name, line, err)
			}
			return a
		case <-time.After(limit):
			t.Fatalf("the job has made no progress for %s:\n%s", limit, r.LogTail())
		}
	}
}
