package main

import (
	"strings"
	"testing"
)

func TestRestoreOfAnOldBackupReportsRenamedKeys(t *testing.T) {
	t.Parallel()
	const file, renamed = "../../testdata/backups/2ad92b1.fp", `" leading" becomes "_leading"`
	if code, _, stderr := command(t, "", "snapshot", "inspect", file); code != exitDone || !strings.Contains(stderr, renamed) {
		t.Errorf("inspect: exit code %d, stderr %q", code, stderr)
	}
	c := startProcesses(t, 1)
	code, stdout, stderr := command(t, "", "--endpoints", c.leader().url, "snapshot", "restore", file, "--force", "--yes", "-o", "json")
	if code != exitDone || !strings.Contains(stderr, renamed) || !strings.Contains(stdout, `"renamed_keys": 2`) {
		t.Fatalf("restore: exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	if got := c.mustDo("GET", "/v1/kv/_leading", ""); string(got.raw) != "value of [ leading]" {
		t.Errorf("the renamed key: %v", got)
	}
}
