package nodes_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

func TestASecuredClusterSurvivesEachFault(t *testing.T) {
	t.Parallel()
	program := testtools.Program(t)
	c := nodes.Prepare(t, nodes.Config{
		Program: program, TLS: true, Permissions: true,
		Flags: []string{"--disk-bound", "1h"}, Env: []string{"FENCEPOST_LOG_JSON=true"},
	})
	reader, err := c.AddPrincipal("reader", "--read=")
	if err != nil {
		t.Fatal(err)
	}
	c.StartAll()
	cli := func(args ...string) (string, error) {
		cmd := exec.Command(program, append(args, "--timeout", "2m")...)
		cmd.Env = c.ClientEnv()
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := cli("acquire", "a", "--ttl", "1h"); err != nil || !strings.HasPrefix(c.URLs()[0], "https://") {
		t.Fatalf("the admin at %s: %v: %s", c.URLs(), err, out)
	}
	if out, err := cli("acquire", "b", "--auth-token", reader); err == nil || !strings.Contains(out, "reader") {
		t.Errorf("the reader's acquire: %v: %s, want a refusal", err, out)
	}

	killed := c.Leader()
	c.Kill(killed)
	if next := c.Leader(); next == killed || killed.ExitState().Success() || len(c.Followers()) != 1 {
		t.Errorf("%s leads after %s ended with %s", next.Name, killed.Name, killed.ExitState())
	}
	c.Restart(killed)

	c.Pause(killed)
	if _, err := killed.Get(t.Context(), "/healthz"); err == nil {
		t.Error("a paused node answered")
	}
	c.Resume(killed)

	if _, err := c.Add(); err != nil {
		t.Fatal(err)
	}
	c.StartAll()
	c.Terminate(killed)
	if !killed.ExitState().Success() || !strings.Contains(killed.Logs(), `"@message"`) {
		t.Errorf("got %s, want a clean exit and a log in JSON", killed.ExitState())
	}
}

func TestANodeThatCannotStartSaysWhy(t *testing.T) {
	t.Parallel()
	c, err := nodes.New(nodes.Config{Program: testtools.Program(t)})
	if err != nil {
		t.Fatal(err)
	}
	c.Nodes[2].Flags = append(c.Nodes[2].Flags, "--no-such-flag")
	if err := c.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "no-such-flag") {
		t.Errorf("got %v, want the node's complaint", err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(c.Dir); !errors.Is(err, os.ErrNotExist) || c.Nodes[0].Running() {
		t.Errorf("after Close: directory: %v, n1 runs: %t", err, c.Nodes[0].Running())
	}
}

func TestOnlyAnUnexpectedExitIsACrash(t *testing.T) {
	crashes := 0
	p := &nodes.Process{Name: "p", Log: t.TempDir() + "/log", OnCrash: func(*os.ProcessState) { crashes++ }}
	wait := func() error { return p.WaitExit(time.Minute) }
	for _, tt := range []struct {
		script  string
		mayExit bool
		end     func() error
		crashes int
	}{
		{"exec sleep 600", false, p.Kill, 0},
		{"exec sleep 600", false, p.Terminate, 0},
		{"echo one", true, wait, 0},
		{"echo two >&2", false, wait, 1},
	} {
		if err := errors.Join(p.Launch(exec.Command("sh", "-c", tt.script), tt.mayExit), tt.end()); err != nil || crashes != tt.crashes {
			t.Errorf("%s: %v, %d crashes, want %d", tt.script, err, crashes, tt.crashes)
		}
	}
	if got := p.Logs(); got != "one\ntwo\n" {
		t.Errorf("got the log %q", got)
	}
}
