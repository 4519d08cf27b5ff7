//go:build suite

package compat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/scripts/testkit/testtools"
)

// patience ends a check that hangs. No check depends on how fast anything is.
const patience = 3 * time.Minute

// A version is a source tree and the program built from it.
type version struct {
	name, commit, source, module, program string
	logFormat                             int // the newest that a release understands
}

var (
	// format1 came before 0.1.0. Its data moves through a backup.
	format1 = &version{name: "2ad92b1", commit: "2ad92b1c0082d5d847ccb5eb286b05b004a69610"}
	v010    = &version{name: "28f7d6a", commit: "28f7d6ae82104d1a4321868c75f1c198bb43e082", logFormat: 1}
	v020    = &version{name: "90f1772", commit: "90f177254a181252384ae801ca39ac292c09df70", logFormat: 3}
	v030    = &version{name: "98bb882", commit: "98bb882d60084bee5ac8953b986692328e863ef6", logFormat: 4}
	v040    = &version{name: "a55bfa3", commit: "a55bfa317274706ea7e3fb50bd0ddac69959a905", logFormat: 4}
	v050    = &version{name: "5f0cd7b", commit: "5f0cd7b25907c1621b39e4ad69fc972aa56d2d25", logFormat: 4}
	v060    = &version{name: "e5a6907", commit: "e5a6907490c30c063ec27643da79f93b3e6d9219", logFormat: 4}
	v070    = &version{name: "9af102d", commit: "9af102d0386c948348b97713369704b934c26e47", logFormat: 4}
	v080    = &version{name: "97f872a", commit: "97f872ad0d80e3f96e81bca72f86ef737a83fda0", logFormat: 4}
	v090    = &version{name: "7555699", commit: "755569972fb132a720028f6166be28efbbb2f7f8", logFormat: 4}
	v0100   = &version{name: "9d19616", commit: "9d196166dd367bdb7f1acc01e3e266795c2bd6e3", logFormat: 4}
	v0110   = &version{name: "f8a3e83", commit: "f8a3e8305815f01fea0157ea3254de7293140a52", logFormat: 4}
	v0111   = &version{name: "1e4670c", commit: "1e4670ca7914ff94a2c859103bb4b6b0fe4ca6cf", logFormat: 4}
	v0120   = &version{name: "927cff0", commit: "927cff0753a5583749fb8af640e5eb1542d45ef6", logFormat: 4}
	v0130   = &version{name: "690405e", commit: "690405e94a09d6bc7a9d2641c84cde4527f92feb", logFormat: 4}
	// The clients and the stored data of all releases work with current nodes. The oldest comes first.
	releases = []*version{v010, v020, v030, v040, v050, v060, v070, v080, v090, v0100, v0110, v0111, v0120, v0130}
	// The nodes of the recent releases also work beside current nodes, and with current clients.
	recent  = releases[len(releases)-2:]
	older   = append([]*version{format1}, releases...)
	current = &version{name: "current"}
	// Names are compared only with lastRelease, because each release was compared with the one before it.
	lastRelease = releases[len(releases)-1]
)

// since returns the releases from first on, for a check of something that first introduced.
func since(first *version) []*version { return releases[slices.Index(releases, first):] }

// has reports whether v is this release, or later.
func (v *version) has(release *version) bool {
	return v == current || slices.Contains(since(release), v)
}

func (v *version) isRecent() bool { return slices.Contains(recent, v) }

// withOlderLogFormat returns the releases that can't read the log of an upgraded cluster.
func withOlderLogFormat() []*version {
	return slices.DeleteFunc(slices.Clone(releases), func(v *version) bool { return v.logFormat == fsm.Understands })
}

// sample keeps the newest release, and the one before it that SAMPLE_SEED chooses, so that CI takes no longer with each release.
func sample(versions []*version) []*version {
	chosen := append(testtools.Sample(older[:len(older)-1]), older[len(older)-1], current)
	return slices.DeleteFunc(slices.Clone(versions), func(v *version) bool { return !slices.Contains(chosen, v) })
}

// need skips a test unless the sample has all of these versions.
func need(t *testing.T, versions ...*version) {
	if len(sample(versions)) < len(versions) {
		t.Skip("SAMPLE_SEED has chosen another release")
	}
}

func TestMain(m *testing.M) {
	if err := buildAndRun(m); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
}

func buildAndRun(m *testing.M) (err error) {
	if current.source, err = filepath.Abs("../../.."); err != nil {
		return err
	}
	for _, v := range older {
		if _, err := output(command(context.Background(), current.source, "git", "cat-file", "-e", v.commit+"^{commit}")); err != nil {
			return fmt.Errorf("the released commit %s is not in the git history. In a shallow clone, run 'git fetch --unshallow'; "+
				"without a clone, make one.\n%w", v.name, err)
		}
	}
	temp, err := os.MkdirTemp("", "fencepost-compat-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	dir := cmp.Or(os.Getenv("COMPAT_DIR"), temp)
	if !filepath.IsAbs(dir) {
		return fmt.Errorf("COMPAT_DIR is %q: give an absolute path", dir)
	}
	for _, v := range append([]*version{current}, sample(older)...) {
		fmt.Println("building", v.name)
		parent := dir
		if v == current {
			parent = temp // several working trees may share COMPAT_DIR
		}
		if err := v.build(filepath.Join(parent, v.name)); err != nil {
			return fmt.Errorf("building %s: %w", v.name, err)
		}
	}
	m.Run()
	return nil
}

func (v *version) build(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	v.program = filepath.Join(dir, "fencepost")
	var steps [][]string
	if v.commit != "" {
		v.source = dir
		steps = [][]string{{"git", "-C", current.source, "archive", "-o", dir + ".tar", v.commit}, {"tar", "xf", dir + ".tar"}}
	}
	steps = append(steps, []string{"go", "build", "-buildvcs=false", "-ldflags=-w", "-o", v.program, "./cmd/fencepost"})
	if _, err := os.Stat(v.program); err == nil {
		steps = nil // an earlier run has built this commit
	}
	for _, step := range steps {
		if _, err := output(command(context.Background(), v.source, step[0], step[1:]...)); err != nil {
			return err
		}
	}
	module, err := output(command(context.Background(), v.source, "go", "list", "-m"))
	v.module = strings.TrimSpace(module)
	return err
}

// command leaves out the caller's FENCEPOST_ variables, which may name a real cluster.
func command(ctx context.Context, dir, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "FENCEPOST_") })
	return cmd
}

// output returns stdout. An error includes stderr.
func output(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return string(out), err
}

func mustOutput(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := output(cmd)
	must(t, err)
	return strings.TrimSpace(out)
}

// mustPass runs a compiler or a test runner, which may report on either stream, and returns both.
func mustPass(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// mustFail returns the error message of a command that has to exit with this code, and name the reason.
func mustFail(t *testing.T, cmd *exec.Cmd, code int, reason string) string {
	t.Helper()
	_, err := cmd.Output()
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		t.Fatalf("%s: got %v, want exit code %d", cmd, err, code)
	}
	if exit.ExitCode() != code || !bytes.Contains(exit.Stderr, []byte(reason)) {
		t.Fatalf("%s: got %v and %s, want exit code %d and %q", cmd, err, exit.Stderr, code, reason)
	}
	return string(exit.Stderr)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// forEach runs a check for each version of the sample, in parallel.
func forEach(t *testing.T, versions []*version, check func(*testing.T, *version)) {
	t.Parallel()
	for _, v := range sample(versions) {
		t.Run(v.name, func(t *testing.T) {
			t.Parallel()
			check(t, v)
		})
	}
}
