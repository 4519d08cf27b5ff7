package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// commandOn runs a command line as if the program was built for another operating system.
func commandOn(t *testing.T, system string, args ...string) (code int, stderr string) {
	var errs strings.Builder
	env := &environment{stdin: strings.NewReader(""), stdout: io.Discard, stderr: &errs, timeout: time.Minute, system: system}
	return env.run(t.Context(), args), errs.String()
}

func TestWindowsRefusesWhatItCannotMakeSafe(t *testing.T) {
	t.Parallel()
	n, dir := workingNode(t), t.TempDir()
	made := filepath.Join(dir, "made")
	for _, args := range [][]string{
		{"server", "--data-dir", made}, {"dev", "--data-dir", made}, {"demo"}, {"demo", "worker", "A"},
		{"recover", "--data-dir", made}, {"debug", "log", "--data-dir", made},
		{"init", "n1=10.0.0.1", "--dir", made}, {"auth", "add", "a", "--auth-file", made}, {"auth", "list", "--auth-file", made},
		{"lock", "jobs/a", "--endpoints", n.URL, "--", "touch", made},
	} {
		if code, stderr := commandOn(t, "windows", args...); code != exitUsage || !strings.Contains(stderr, "not supported on Windows") {
			t.Errorf("%v: exit %d: %s", args, code, stderr)
		}
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 || len(n.requests) > 0 {
		t.Errorf("refused commands made %v, and sent %d requests", left, len(n.requests))
	}
	for _, args := range [][]string{{}, {"version"}, {"lock", "--help"}, {"leases"}, {"acquire", "jobs/a"}, {"guard", "sql", "--dialect", "sqlite"}} {
		if code, stderr := commandOn(t, "windows", append(args, "--endpoints", n.URL)...); code != exitDone || stderr != "" {
			t.Errorf("%v: exit %d: %s", args, code, stderr)
		}
	}
}

func TestLessProtectionThanOnLinuxGetsAWarning(t *testing.T) {
	t.Parallel()
	n := newFakeNode(t, nil)
	locking, saving := []string{"lock", "a", "--", "no-such-program"}, []string{"snapshot", "save", filepath.Join(t.TempDir(), "backup")}
	for _, tt := range []struct {
		system string
		args   []string
		warns  bool
	}{
		{"darwin", locking, true}, {"linux", locking, false},
		{"windows", saving, true}, {"darwin", saving, false}, {"windows", []string{"snapshot", "save", "-"}, false},
	} {
		code, stderr := commandOn(t, tt.system, append([]string{"--endpoints", n.URL}, tt.args...)...)
		if code == exitUsage || strings.Contains(stderr, "warning: on ") != tt.warns {
			t.Errorf("%v on %s: exit %d: %s", tt.args, tt.system, code, stderr)
		}
	}
}
