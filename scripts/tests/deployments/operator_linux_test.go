//go:build suite

package deployments

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// withKubectl replaces 'kubectl exec', whose protocol the runner does not speak.
// It also does the waiting for 'kubectl delete'. Before version 1.36, that never returns if the
// StatefulSet makes a pod or a claim again just as the wait begins.
const withKubectl = `kubectl() {
  if [[ $1 == delete && $* != *--wait=* ]]; then command kubectl "$@" --wait=false && await_deletion "${@:2}"
  elif [[ $1 != exec ]]; then command kubectl "$@"
  elif [[ $2 == -i ]]; then sh "$PODS/$3.exec" "${@:5}"
  else sh "$PODS/$2.exec" "${@:4}" </dev/null
  fi
}
await_deletion() {
  local pending
  for _ in {1..1000}; do
    pending=$(command kubectl get "$@" --ignore-not-found -o 'jsonpath={..deletionTimestamp}') || return
    [[ $pending ]] || return 0
    sleep 0.5
  done
  return 1
}
`

const (
	inPod   = "kubectl exec fencepost-0 -- /fencepost "
	upgrade = "helm upgrade fencepost deploy/chart -f values.yaml"
	install = "helm install fencepost deploy/chart -f values.yaml"
	stop    = "helm uninstall fencepost; kubectl delete pod -l app=fencepost"
)

// An operator follows docs/operations/kubernetes.md, in a directory and a namespace of its own.
type operator struct {
	t              *testing.T
	dir, namespace string
	env            []string
}

func newOperator(t *testing.T, r *runner, namespace string) *operator {
	o := &operator{t: t, dir: t.TempDir(), namespace: namespace}
	config, err := os.ReadFile(r.plane.config)
	must(t, err)
	o.write("kubeconfig", strings.Replace(string(config), "user: test}", "user: test, namespace: "+namespace+"}", 1))
	o.env = []string{
		"HOME=" + o.dir, "KUBECONFIG=" + filepath.Join(o.dir, "kubeconfig"), "PODS=" + filepath.Join(r.dir, namespace),
		"PATH=" + filepath.Dir(testtools.Program(t)) + ":" + os.Getenv("PATH"), "GOGC=400",
	}
	must(t, os.Symlink(filepath.Join(checkout.Root(t), "deploy"), filepath.Join(o.dir, "deploy")))
	// With these timeouts, a busy machine causes no election.
	o.write("values.yaml", o.blocks("Install", "yaml")[0]+"extraArgs: [--heartbeat-timeout=2s, --election-timeout=2s, --leader-lease=2s, --disk-bound=1m]\n")
	o.run("echo 'check: {stableSeconds: 0, timeoutSeconds: 120}' >> values.yaml") // the scenarios wait for each rollout
	o.run(fmt.Sprintf("kubectl create namespace %[1]s; kubectl label namespace %[1]s pod-security.kubernetes.io/enforce=restricted", namespace))
	return o
}

func (o *operator) write(name, text string) {
	must(o.t, os.WriteFile(filepath.Join(o.dir, name), []byte(text), 0o600))
}

// blocks returns the code under a heading of the page, without prompts.
func (o *operator) blocks(heading, language string) (blocks []string) {
	o.t.Helper()
	for _, block := range testdocs.Blocks(o.t, "docs/operations/kubernetes.md", heading, language) {
		if block.Heading == heading {
			blocks = append(blocks, strings.ReplaceAll("\n"+block.Text, "\n$ ", "\n"))
		}
	}
	if blocks == nil {
		o.t.Fatalf("the page has no %s block under %q", language, heading)
	}
	return blocks
}

// follow runs all commands under a heading, after replacing pairs of old and new text.
func (o *operator) follow(heading string, replacements ...string) string {
	o.t.Helper()
	o.t.Log(time.Now().Format(time.TimeOnly), heading)
	return o.run(strings.NewReplacer(replacements...).Replace(strings.Join(o.blocks(heading, "console"), "")))
}

func (o *operator) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(o.t.Context(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", withKubectl+o.blocks("Run a command on a volume", "console")[0]+script)
	cmd.Dir = o.dir
	cmd.Env = o.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (o *operator) run(script string) string {
	o.t.Helper()
	out, err := o.try(script)
	if err != nil {
		o.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// refused requires that a command fails for a reason.
func (o *operator) refused(script, reason string) {
	o.t.Helper()
	if out, err := o.try(script); err == nil || !strings.Contains(out, reason) {
		o.t.Fatalf("%s: got %v, want a failure with %q:\n%s", script, err, reason, out)
	}
}

// await repeats a command until its output has a text.
func (o *operator) await(script, want string) {
	o.t.Helper()
	poll.Succeeds(o.t, func() error {
		if out, _ := o.try(script); !strings.Contains(out, want) {
			time.Sleep(500 * time.Millisecond) // each attempt starts processes
			return fmt.Errorf("%s: want %q in:\n%s", script, want, out)
		}
		return nil
	})
}

func (o *operator) awaitVoters(count int) {
	o.t.Helper()
	o.await(inPod+"cluster status", fmt.Sprintf("OK: %[1]d of %[1]d voters", count))
}

func (o *operator) setReplicas(count int) {
	o.run(fmt.Sprintf("sed -i 's/^replicas: .*/replicas: %d/' values.yaml", count))
}

// unchanged returns a function that requires a command's output to be what it is now.
func (o *operator) unchanged(script string) (check func()) {
	o.t.Helper()
	before := o.run(script)
	return func() {
		o.t.Helper()
		if after := o.run(script); after != before || before == "" {
			o.t.Fatalf("%s: got %q, and before %q", script, after, before)
		}
	}
}
