package main

import (
	"bufio"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// devChild is 'fencepost dev' as a program starts it.
type devChild struct {
	cmd       *exec.Cmd
	stdin     io.WriteCloser
	stdout    *bufio.Reader
	endpoints []string
}

func startDevChild(t *testing.T, flags ...string) *devChild {
	t.Helper()
	cmd := exec.Command(testtools.Program(t), append([]string{"dev", "--port", "0", "-o", "json"}, flags...)...)
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	d := &devChild{cmd: cmd, stdin: stdin, stdout: bufio.NewReader(stdout)}
	t.Cleanup(func() {
		stdin.Close()
		cmd.Wait()
	})
	var ready struct{ Endpoints []string }
	d.readLine(t, &ready)
	d.endpoints = ready.Endpoints
	return d
}

func (d *devChild) readLine(t *testing.T, document any) {
	t.Helper()
	line, err := d.stdout.ReadBytes('\n')
	if err != nil {
		t.Fatalf("read %q: %v", line, err)
	}
	if err := json.Unmarshal(line, document); err != nil {
		t.Fatalf("decode %q: %v", line, err)
	}
}

func (d *devChild) client(t *testing.T) *client.Client {
	t.Helper()
	c, err := client.New(d.endpoints)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestADevClusterOnFreePortsKeepsItsDataDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var lastToken uint64
	for _, name := range []string{"first", "second"} {
		d := startDevChild(t, "--exit-with-parent", "--data-dir", dir)
		if len(d.endpoints) != 3 {
			t.Fatalf("got the endpoints %q, want three", d.endpoints)
		}
		c := d.client(t)
		grant, err := c.Grant(t.Context(), name)
		if err != nil || grant.Token <= lastToken {
			t.Fatalf("got %+v, %v after token %d", grant, err, lastToken)
		}
		lastToken = grant.Token
		if _, err := c.GetLease(t.Context(), "first"); err != nil {
			t.Errorf("at the %s start: %v", name, err)
		}

		d.stdin.Close()
		rest, _ := io.ReadAll(d.stdout)
		if err := d.cmd.Wait(); err != nil || len(rest) > 0 {
			t.Fatalf("it ended with %v, and printed %q after its endpoints", err, rest)
		}
	}
}

// The parent has the other ends of all three pipes, and the node writes to stdout and stderr as it stops.
func TestADevClusterRemovesItsDataWhenItsParentIsKilled(t *testing.T) {
	t.Parallel()
	tmp := t.TempDir()
	stdin, parentsStdin := pipeEnds(t)
	parentsOutput, output := pipeEnds(t)
	dev := exec.CommandContext(t.Context(), testtools.Program(t), "dev", "--nodes", "1", "--port", "0", "--exit-with-parent", "--log-level", "info")
	dev.Env = append(os.Environ(), "TMPDIR="+tmp)
	dev.Stdin = stdin
	dev.Stdout = output
	dev.Stderr = output
	parent := exec.CommandContext(t.Context(), "sleep", "600")
	parent.ExtraFiles = []*os.File{parentsStdin, parentsOutput}
	for _, cmd := range []*exec.Cmd{parent, dev} {
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
	}
	output.Close()
	for lines := bufio.NewScanner(parentsOutput); !strings.Contains(lines.Text(), "Ctrl-C"); {
		if !lines.Scan() {
			t.Fatalf("it ended before it was ready: %v", dev.Wait())
		}
	}
	parentsStdin.Close()
	parentsOutput.Close()
	if data, err := os.ReadDir(tmp); len(data) != 1 {
		t.Fatalf("its data is %v: %v", data, err)
	}

	parent.Process.Kill()
	parent.Wait()

	poll.Eventually(t, "the data is removed", func() bool {
		left, err := os.ReadDir(tmp)
		return err == nil && len(left) == 0
	})
	if err := dev.Wait(); err != nil {
		t.Error(err)
	}
}

func pipeEnds(t *testing.T) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	return r, w
}

func TestDevRefusesFlagsThatCannotWork(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"dev --port 0 --control -o json":             "needs --nodes 1",
		"dev --port 0 --control --nodes 1":           "-o json",
		"dev --port 0 --exit-with-parent":            "give it a pipe",
		"dev --port 0 --exit-with-parent --config -": "already read standard input",
		"server --control":                           "unknown flag",
	} {
		cmd := exec.CommandContext(t.Context(), testtools.SharedProgram(t), strings.Fields(line)...)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != exitUsage || !strings.Contains(string(out), want) {
			t.Errorf("%s: got %v and %q, want a usage error with %q", line, err, out, want)
		}
	}
}

// The fixtures' own tests cover valid requests.
func TestDevAnswersInvalidControlRequestsAndGoesOn(t *testing.T) {
	t.Parallel()
	d := startDevChild(t, "--control", "--nodes", "1")
	if _, err := d.client(t).Grant(t.Context(), "job", client.TTL(time.Hour)); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ line, want string }{
		{`revoke job`, "invalid request"},
		{`{"op":"revoke","name":"job","tokn":1}`, "invalid request"},
		{`{"op":"pause","name":"job"}`, "unknown op"},
		{`{"op":"replace","name":"jbo"}`, "nobody holds"},
		{`{"op":"revoke","name":"job","token":1}`, "token 1 does not hold"},
		{`{"op":"revoke","name":"job"}`, ""},
	} {
		io.WriteString(d.stdin, c.line+"\n")
		var got struct{ Error string }
		d.readLine(t, &got)
		if !strings.Contains(got.Error, c.want) || (got.Error == "") != (c.want == "") {
			t.Errorf("%s: got the error %q, want %q", c.line, got.Error, c.want)
		}
	}
}
