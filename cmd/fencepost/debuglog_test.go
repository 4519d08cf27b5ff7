package main

import (
	"bytes"
	"strings"
	"testing"
)

// dump is what 'debug log' prints.
func dump(t *testing.T, dir string, args ...string) (out, errs string, code int) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	code = run(t.Context(), append([]string{"debug", "log", "--data-dir", dir}, args...), strings.NewReader(""), &stdout, &stderr)
	return stdout.String(), stderr.String(), code
}

func TestDebugLogRefuses(t *testing.T) {
	if code, _, errs := command(t, "", "debug", "log"); code != exitUsage || !strings.Contains(errs, "--data-dir is missing") {
		t.Errorf("no directory: %d %s", code, errs)
	}
	if _, errs, code := dump(t, t.TempDir(), "--from", "3", "--to", "2"); code != exitUsage || !strings.Contains(errs, "--from 3 is after --to 2") {
		t.Errorf("an empty range: %d %s", code, errs)
	}
	if out, errs, code := dump(t, t.TempDir(), "-o", "json"); code != exitRefused || out != "" || !strings.Contains(errs, "no data directory of a node") {
		t.Errorf("an empty directory: %d %s%s", code, out, errs)
	}
}
