//go:build suite

package spec

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/tlc"
)

// transitionsVariable makes TestFence replay a file instead of running TLC.
const transitionsVariable = "FENCEPOST_TEST_TRANSITIONS"

// A change replaces an expression in fsm/write.go. The replay of its model must then fail.
type change struct{ name, model, right, wrong string }

var changes = []change{
	{"the next index counts as issued", "exclusive", "t.Token >= s.index", "t.Token > s.index"},
	{"the owner is not checked", "exclusive", "!mayChange(keys[i], writers[op.By].lease)", "false"},
	{"the watermark is not checked", "exclusive", "writers[tokenPos].newWatermark(open) < k.Watermark", "false"},
	{"a holder is live until an entry ends it", "exclusive", "h.ExpiresInMS(s.clockMS) == 0", "false"},
	{"a fence creates a key", "exclusive", "op.Kind != fsmpb.WriteOp_KIND_PUT", "op.Kind == fsmpb.WriteOp_KIND_DELETE"},
	{"a stranger may use a token", "conditions", "w.holder.Principal != c.Principal", "false"},
	{"the named lease is not checked", "conditions", "w.lease.Name != t.Lease", "false"},
	{"a shared lease needs no guard", "shared", "w.lease.Slots > 1 && !mustBeLive", "false"},
	{"a version is not checked", "conditions", "version != *op.IfVersion", "false"},
	{"a forced move needs the owner", "shared", "!op.Force", "true"},
	{"a move needs no live lease", "shared", "mustBeLive || op.Kind == fsmpb.WriteOp_KIND_MOVE", "mustBeLive"},
	{"the receiver of a move is not checked", "shared", "[]uint32{op.By, *op.To}", "[]uint32{op.By}"},
	{"an open key gets the oldest token", "shared", "w.oldestLiveToken != 0 && !open", "w.oldestLiveToken != 0"},
	{"an opened key gets the mover's token", "shared", "w.lease.LastToken", "w.holder.Token"},
	{"a check needs the owner", "transactions", "op.Kind != fsmpb.WriteOp_KIND_CHECK", "true"},
	{"the floor is not checked", "restores", "token <= s.floor", "false"},
}

// chooser is added to package fsm. It selects a change at run time, so that all need one build.
const chooser = `package fsm

import "os"

var chosenChange = os.Getenv("FENCEPOST_TEST_CHANGE")

func choose[T any](change string, right, wrong T) T {
	if change == chosenChange {
		return wrong
	}
	return right
}
`

// changedRules is a build of these tests in which the rules of fsm/write.go can be changed.
type changedRules struct {
	dir     string
	program string // "": not built yet
}

// check replays a model's transitions with each of its changes.
func (r *changedRules) check(t *testing.T, model, transitions string) {
	for _, c := range changes {
		if !slices.ContainsFunc(fenceModels, func(m tlc.Model) bool { return m.Name == c.model }) {
			t.Fatalf("the change %q names no model", c.name)
		}
		if c.model != model {
			continue
		}
		replay := exec.CommandContext(t.Context(), r.build(t), "-test.run=^TestFence$")
		replay.Env = append(os.Environ(), transitionsVariable+"="+transitions, "FENCEPOST_TEST_CHANGE="+c.name)
		out, err := replay.CombinedOutput()
		if err == nil || !strings.Contains(string(out), tlc.Mismatch) {
			t.Errorf("the replay does not notice that %s (%v):\n%s", c.name, err, out)
			continue
		}
		t.Logf("the replay notices that %s", c.name)
	}
}

// build uses an overlay, so the checkout stays as it is.
func (r *changedRules) build(t *testing.T) string {
	if r.program != "" {
		return r.program
	}
	fsm := filepath.Join(checkout.Root(t), "fsm")
	original, err := os.ReadFile(filepath.Join(fsm, "write.go"))
	if err != nil {
		t.Fatal(err)
	}
	source := string(original)
	for _, c := range changes {
		if count := strings.Count(string(original), c.right); count != 1 {
			t.Fatalf("fsm/write.go has %q %d times, want once: update the change %q", c.right, count, c.name)
		}
		source = strings.Replace(source, c.right, fmt.Sprintf("choose(%q, %s, %s)", c.name, c.right, c.wrong), 1)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{
		filepath.Join(fsm, "write.go"):  r.write(t, "write.go", source),
		filepath.Join(fsm, "choose.go"): r.write(t, "choose.go", chooser),
	}})
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(r.dir, "changed.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags=suite", "-vet=off", "-ldflags=-w",
		"-overlay="+r.write(t, "overlay.json", string(overlay)), "-o="+program)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building with changed rules: %v\n%s", err, out)
	}
	r.program = program
	return program
}

func (r *changedRules) write(t *testing.T, name, text string) (path string) {
	path = filepath.Join(r.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}
