package tfcli

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// A Workdir is one user's working directory, with a configuration of one resource.
type Workdir struct {
	Program string
	Dir     string
	Env     []string

	t testing.TB
}

// An apply that is told to pause creates the file "paused", and goes on when there is "go".
const config = `
terraform {
  backend "http" {}
}
variable "pause" { default = "true" }
resource "terraform_data" "it" {
  provisioner "local-exec" { command = var.pause }
}
`

const pause = "-var=pause=touch paused; until test -e go; do sleep 0.1; done"

// New keeps the state "net" at the node or proxy with this URL. Locks are for ttl.
func New(t testing.TB, url string, ttl string) *Workdir {
	t.Helper()
	address := url + "/tf/net?ttl=" + ttl
	w := &Workdir{t: t, Program: testtools.Terraform(t), Dir: t.TempDir(), Env: append(os.Environ(),
		"TF_HTTP_ADDRESS="+address, "TF_HTTP_LOCK_ADDRESS="+address, "TF_HTTP_UNLOCK_ADDRESS="+address,
		"TF_HTTP_RETRY_MAX=100", "TF_HTTP_RETRY_WAIT_MAX=2", "CHECKPOINT_DISABLE=1", "TF_IN_AUTOMATION=1", "TF_CLI_CONFIG_FILE="+os.DevNull,
	)}
	if err := os.WriteFile(filepath.Join(w.Dir, "main.tf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	w.Must("init")
	return w
}

// NewOf runs a program with the default backoff on the state that has the program's name.
func NewOf(t testing.TB, program string, url string) *Workdir {
	t.Helper()
	address := url + "/tf/" + program
	w := &Workdir{t: t, Program: program, Dir: t.TempDir(), Env: append(os.Environ(),
		"TF_HTTP_ADDRESS="+address, "TF_HTTP_LOCK_ADDRESS="+address, "TF_HTTP_UNLOCK_ADDRESS="+address,
		"TF_HTTP_RETRY_MAX=10", "CHECKPOINT_DISABLE=1", "TF_IN_AUTOMATION=1", "TF_CLI_CONFIG_FILE="+os.DevNull,
	)}
	w.Write("main.tf", config)
	w.Must("init")
	return w
}

// With returns a Workdir in the same directory that has more environment variables.
func (w *Workdir) With(env ...string) *Workdir {
	other := *w
	other.Env = append(append([]string(nil), w.Env...), env...)
	return &other
}

// Command prepares a command, and returns the buffer that gets its output.
func (w *Workdir) Command(args ...string) (*exec.Cmd, *bytes.Buffer) {
	cmd, out := exec.Command(w.Program, append(args, "-no-color")...), new(bytes.Buffer)
	cmd.Dir = w.Dir
	cmd.Env = w.Env
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Terraform has children
	nodes.DieWithParent(cmd.SysProcAttr)
	return cmd, out
}

// Run runs a command, and returns its output on one line.
func (w *Workdir) Run(args ...string) (string, error) {
	cmd, out := w.Command(args...)
	err := cmd.Run()
	return strings.Join(strings.Fields(out.String()), " "), err // it breaks lines
}

// Must is like Run for a command that has to succeed.
func (w *Workdir) Must(args ...string) string {
	w.t.Helper()
	out, err := w.Run(args...)
	if err != nil {
		w.t.Fatalf("%s: %v: %s", args, err, out)
	}
	return out
}

// Fails runs a command, and checks its error message.
func (w *Workdir) Fails(want string, args ...string) {
	w.t.Helper()
	if out, err := w.Run(args...); err == nil || !strings.Contains(out, want) {
		w.t.Errorf("%s: got %v, want an error with %q: %s", args, err, want, out)
	}
}

// Apply replaces the resource.
func (w *Workdir) Apply(args ...string) string {
	w.t.Helper()
	return w.Must(append([]string{"apply", "-auto-approve", "-replace=terraform_data.it"}, args...)...)
}

// Has reports whether the directory has this file.
func (w *Workdir) Has(file string) bool {
	_, err := os.Stat(filepath.Join(w.Dir, file))
	return err == nil
}

// Write writes a file in the directory.
func (w *Workdir) Write(file, text string) {
	w.t.Helper()
	if err := os.WriteFile(filepath.Join(w.Dir, file), []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

// Paused is an apply that has the lock, and stands still.
type Paused struct {
	*Workdir
	Cmd *exec.Cmd
	Out *bytes.Buffer
}

// PausedApply starts an apply, and waits until it has the lock.
func (w *Workdir) PausedApply() *Paused {
	w.t.Helper()
	cmd, out := w.Command("apply", "-auto-approve", "-replace=terraform_data.it", pause)
	if err := cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	p := &Paused{w, cmd, out}
	w.t.Cleanup(func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) })
	poll.Eventually(w.t, "the apply is under way", func() bool { return w.Has("paused") })
	return p
}

// GoOn lets the apply end.
func (p *Paused) GoOn() (string, error) {
	p.t.Helper()
	if err := os.WriteFile(filepath.Join(p.Dir, "go"), nil, 0o600); err != nil {
		p.t.Fatal(err)
	}
	err := p.Cmd.Wait()
	return p.Out.String(), err
}

// Created finds the id of the new resource in the output of an apply.
var Created = regexp.MustCompile(`Creation complete after \S+ \[id=(\S+)\]`)
