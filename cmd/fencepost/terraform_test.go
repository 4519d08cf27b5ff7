package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// terraformer is somebody who works with Terraform, in a directory of his own.
type terraformer struct {
	t       *testing.T
	program string
	dir     string
	env     []string
}

// An apply that is told to pause creates the file "paused", and goes on when there is "go".
const terraformConfig = `
terraform {
  backend "http" {}
}
variable "pause" { default = "true" }
resource "terraform_data" "it" {
  provisioner "local-exec" { command = var.pause }
}
`

const pause = "-var=pause=touch paused; until test -e go; do sleep 0.1; done"

// newTerraformer keeps the state "net" at this node. Locks are for ttl.
func newTerraformer(t *testing.T, n *process, ttl string) *terraformer {
	t.Helper()
	address := n.url + "/tf/net?ttl=" + ttl
	w := &terraformer{t: t, program: testtools.Terraform(t), dir: t.TempDir(), env: append(os.Environ(),
		"TF_HTTP_ADDRESS="+address, "TF_HTTP_LOCK_ADDRESS="+address, "TF_HTTP_UNLOCK_ADDRESS="+address,
		"TF_HTTP_RETRY_MAX=100", "TF_HTTP_RETRY_WAIT_MAX=2", "CHECKPOINT_DISABLE=1", "TF_IN_AUTOMATION=1", "TF_CLI_CONFIG_FILE="+os.DevNull,
	)}
	if err := os.WriteFile(filepath.Join(w.dir, "main.tf"), []byte(terraformConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	w.must("init")
	return w
}

func (w *terraformer) command(args ...string) (*exec.Cmd, *bytes.Buffer) {
	cmd, out := exec.Command(w.program, append(args, "-no-color")...), new(bytes.Buffer)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = w.dir, w.env, out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Terraform has children
	lock.DieWithParent(cmd.SysProcAttr)
	return cmd, out
}

func (w *terraformer) run(args ...string) (string, error) {
	cmd, out := w.command(args...)
	err := cmd.Run()
	return strings.Join(strings.Fields(out.String()), " "), err // it breaks lines
}

func (w *terraformer) must(args ...string) string {
	w.t.Helper()
	out, err := w.run(args...)
	if err != nil {
		w.t.Fatalf("%s: %v: %s", args, err, out)
	}
	return out
}

func (w *terraformer) apply(args ...string) string {
	w.t.Helper()
	return w.must(append([]string{"apply", "-auto-approve", "-replace=terraform_data.it"}, args...)...)
}

// paused is an apply that has the lock, and stands still.
type paused struct {
	*terraformer
	cmd *exec.Cmd
	out *bytes.Buffer
}

func (w *terraformer) pausedApply() *paused {
	w.t.Helper()
	cmd, out := w.command("apply", "-auto-approve", "-replace=terraform_data.it", pause)
	if err := cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	p := &paused{w, cmd, out}
	w.t.Cleanup(func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	poll.Eventually(w.t, "the apply is under way", func() bool { return w.has("paused") })
	return p
}

func (w *terraformer) has(file string) bool {
	_, err := os.Stat(filepath.Join(w.dir, file))
	return err == nil
}

// goOn lets the apply end.
func (p *paused) goOn() (string, error) {
	p.t.Helper()
	if err := os.WriteFile(filepath.Join(p.dir, "go"), nil, 0o600); err != nil {
		p.t.Fatal(err)
	}
	err := p.cmd.Wait()
	return p.out.String(), err
}

var created = regexp.MustCompile(`Creation complete after \S+ \[id=(\S+)\]`)

func (c *processes) state(n *process) string { return string(c.get(n, "/tf/net").raw) }

// wantState says that the state on record is what this apply has made.
func (c *processes) wantState(apply string) {
	c.t.Helper()
	id := created.FindStringSubmatch(apply)
	if state := c.state(c.nodes[0]); len(id) == 0 || !strings.Contains(state, id[1]) {
		c.t.Errorf("this is not what %s has made: %s", apply, state)
	}
}

func TestTerraform(t *testing.T) {
	testtools.Terraform(t)
	c := startProcesses(t, 3)
	held := func() bool { return c.get(c.leader(), "/v1/leases/tf/net").body["held"] == true }

	a, b := newTerraformer(t, c.nodes[0], "1h"), newTerraformer(t, c.nodes[1], "1h")
	c.wantState(a.apply())
	if out := b.must("plan"); !strings.Contains(out, "No changes") {
		t.Errorf("plan: %s", out)
	}

	t.Run("the second waits", func(t *testing.T) {
		first := a.pausedApply()
		if out, err := b.run("plan"); err == nil || !strings.Contains(out, "already locked") || !strings.Contains(out, "holds it") {
			t.Errorf("plan while another one applies: %v: %s", err, out)
		}
		second, out := b.command("apply", "-auto-approve", "-lock-timeout=10m", "-replace=terraform_data.it")
		if err := second.Start(); err != nil {
			t.Fatal(err)
		}
		if out, err := first.goOn(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		if err := second.Wait(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		c.wantState(out.String())
	})
	t.Run("a killed apply", func(t *testing.T) {
		w := newTerraformer(t, c.nodes[2], "3s")
		p := w.pausedApply()
		if err := syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		c.wantState(b.apply("-lock-timeout=10m"))
	})
	t.Run("a late state", func(t *testing.T) {
		w := newTerraformer(t, c.nodes[2], "1s")
		late := w.pausedApply()
		poll.Eventually(t, "its lock has expired", func() bool { return !held() })
		now := b.apply()
		if out, err := late.goOn(); err == nil || !strings.Contains(out, "409") || !w.has("errored.tfstate") {
			t.Errorf("it was not refused: %v: %s", err, out)
		}
		c.wantState(now)
		// It can still be saved, if that is what somebody wants.
		w.must("state", "push", "-force", "errored.tfstate")
		c.wantState(late.out.String())
	})
	t.Run("force-unlock", func(t *testing.T) {
		w := newTerraformer(t, c.nodes[2], "1h")
		late := w.pausedApply()
		lock, _ := c.get(c.leader(), "/v1/leases/tf/net").body["metadata"].(map[string]any)
		b.must("force-unlock", "-force", fmt.Sprint(lock["lock"])) // Terraform doesn't send it, but OpenTofu does
		now := b.apply()
		if out, err := late.goOn(); err == nil || !strings.Contains(out, "409") {
			t.Errorf("it was not refused: %v: %s", err, out)
		}
		c.wantState(now)
	})
	b.must("destroy", "-auto-approve")
	if left := a.must("state", "list"); left != "" {
		t.Errorf("after destroy, there is still %s", left)
	}
}

// Each apply replaces what the one before it has made. If two of them had the lock, both would
// have replaced the same.
func TestP4_TerraformWhileLeadersAreKilled(t *testing.T) {
	testtools.Terraform(t)
	c := startProcesses(t, 3)
	var mu sync.Mutex // guards what follows
	replaced := map[string]string{}
	var all sync.WaitGroup
	newTerraformer(t, c.nodes[0], "1h").apply()
	for _, n := range c.nodes {
		w := newTerraformer(t, n, "1h")
		all.Go(func() {
			for round := range 3 {
				out, err := w.run("apply", "-auto-approve", "-lock-timeout=10m", "-replace=terraform_data.it")
				who, was := fmt.Sprintf("apply %d of %s", round, n.name), regexp.MustCompile(`Destroying\.\.\. \[id=(\S+)\]`).FindStringSubmatch(out)
				mu.Lock()
				if err != nil || was == nil {
					t.Errorf("%s: %v: %s", who, err, out)
				} else if other, twice := replaced[was[1]]; twice {
					t.Errorf("%s and %s both replaced %s", other, who, was[1])
				} else {
					replaced[was[1]] = who
				}
				mu.Unlock()
			}
		})
	}
	done := make(chan struct{})
	go func() {
		all.Wait()
		close(done)
	}()
	kills, last := 0, uint64(0)
	for look := time.Tick(10 * time.Millisecond); ; {
		select {
		case <-done:
			t.Logf("%d leaders killed, %d applies", kills, len(replaced))
			return
		case <-look:
		}
		if token := c.get(c.nodes[0], "/v1/leases/tf/net").number("token"); token > last { // a lock is held
			last = token
			l := c.leader()
			c.kill(l)
			c.start(l)
			c.awaitReady(l)
			kills++
		}
	}
}
