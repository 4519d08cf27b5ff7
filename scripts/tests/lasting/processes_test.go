//go:build suite && linux

package lasting

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// lost matches how each client, and lock, reports a lost lease.
const lost = "lost|not held|could not be renewed"

// holderDepartures are those of a subject that waits without a limit, and then ends with its lease.
func holderDepartures() map[string]outcome {
	return map[string]outcome{
		// A refusal ends a wait, unless the client knows that it still has its place.
		"waits/429":      mayEnd("too_many_requests"),
		"leads/killed":   ends(lost),
		"leads/frozen":   ends(lost),
		"leads/released": ends(lost),
		"leads/restored": ends(lost),
		"leads/emptied":  ends(lost),
		// These cost the lease only on a busy machine.
		"leads/silent": mayEnd(lost),
		"leads/429":    mayEnd(lost),
		"leads/404":    mayEnd(lost),
		"leads/502":    mayEnd(lost),
	}
}

func processSubjects(fencepost string, languages []language) []subject {
	subjects := []subject{{
		name: "lock", moments: []moment{waits, leads}, endsOnLoss: lost, departures: holderDepartures(),
		start: func(c *cell) {
			c.launch(fencepost, "lock", c.name, "--wait", "forever", "--ttl", defaultTTL.String(), "--holder", holder, "--", "sh", "-c", "echo leads; exec cat")
		},
	}}
	for _, l := range languages {
		subjects = append(subjects, endlessWait(l), resumingWatch(l))
		for _, p := range l.leaders {
			subjects = append(subjects, leader(p))
		}
	}
	return subjects
}

func leader(p program) subject {
	start := func(c *cell) { c.launch(p.args...) }
	return subject{name: p.name, moments: []moment{waits, leads}, always: true, writes: true, start: start}
}

func endlessWait(l language) subject {
	return subject{
		name: l.name + " wait", moments: []moment{waits, leads}, endsOnLoss: lost, departures: holderDepartures(),
		start: func(c *cell) {
			c.callAdapter(l, map[string]any{"op": "hold", "name": c.name, "ttl_ms": defaultTTL.Milliseconds(), "wait_ms": -1, "holder": holder})
		},
	}
}

func resumingWatch(l language) subject {
	return subject{
		name: l.name + " watch", moments: []moment{observes},
		shows: func(_ string, token uint64) string { return fmt.Sprintln("seen granted", token) },
		start: func(c *cell) {
			c.callAdapter(l, map[string]any{"op": "watch", "prefix": c.name, "from": c.rival})
		},
	}
}

func (c *cell) launch(args ...string) {
	launch(c, &c.transcript, &c.transcript, []string{"FENCEPOST_ENDPOINTS=" + c.endpoints()}, args)
}

// callAdapter starts an adapter of the conformance suite, and makes one request. The subject ends with its result.
func (c *cell) callAdapter(l language, request map[string]any) {
	answers, stdout := io.Pipe()
	c.Cleanup(func() { stdout.Close() })
	stdin, _ := launch(c, &c.transcript, stdout, nil, l.adapter)
	requests := json.NewEncoder(stdin)
	check(c, requests.Encode(map[string]any{"id": 1, "op": "connect", "endpoints": c.endpoints()}))
	request["id"] = 2
	go func() {
		for lines := bufio.NewScanner(answers); lines.Scan(); {
			var line struct {
				ID                            int
				Event, Kind, Outcome, Message string
				Index                         uint64
			}
			err := json.Unmarshal(lines.Bytes(), &line)
			switch {
			case err != nil:
				c.say(lines.Text())
			case line.ID == 1 && line.Outcome == "ok":
				_ = requests.Encode(request) // if the adapter has exited, that is its result
			case line.Event == "held":
				c.say("leads")
			case line.Event != "":
				c.say(line.Event, line.Kind, line.Index)
			case line.Outcome == "ok":
				c.finish(nil)
			default:
				c.finish(errors.New(line.Outcome + ": " + line.Message))
			}
		}
	}()
}

// launch runs a program until the test ends. If the program fails, its result has all of its output.
func launch(t testing.TB, said *transcript, stdout io.Writer, env, args []string) (stdin io.Writer, process *os.Process) {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(slices.DeleteFunc(os.Environ(), configuresClients), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stdout = stdout
	cmd.Stderr = said
	in, err := cmd.StdinPipe()
	check(t, err)
	check(t, cmd.Start())
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		err := cmd.Wait()
		if err != nil {
			err = fmt.Errorf("%w, after: %s", err, said.text())
		}
		said.finish(err)
	}()
	t.Cleanup(func() {
		cmd.Process.Kill()
		in.Close()
		<-exited
	})
	return in, cmd.Process
}

// A candidate is a program that runs outside the table.
type candidate struct {
	transcript
	process *os.Process
}

func startCandidate(t *testing.T, env []string, p program) *candidate {
	c := new(candidate)
	_, c.process = launch(t, &c.transcript, &c.transcript, env, p.args)
	return c
}

func configuresClients(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return strings.HasPrefix(name, "FENCEPOST_") || strings.HasSuffix(strings.ToLower(name), "_proxy")
}
