package main

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

func TestRestoreOfAnOldBackupReportsRenamedKeys(t *testing.T) {
	t.Parallel()
	const file, renamed = "../../testdata/backups/2ad92b1.fp", `" leading" becomes "_leading"`
	if code, _, stderr := command(t, "", "snapshot", "inspect", file); code != exitDone || !strings.Contains(stderr, renamed) {
		t.Errorf("inspect: exit code %d, stderr %q", code, stderr)
	}
	c := testtools.StartNodes(t, 1)
	code, stdout, stderr := command(t, "", "--endpoints", c.Leader().URL(), "snapshot", "restore", file, "--force", "--yes", "-o", "json")
	if code != exitDone || !strings.Contains(stderr, renamed) || !strings.Contains(stdout, `"renamed_keys": 2`) {
		t.Fatalf("restore: exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	if got := c.API.Do("GET", "/v1/kv/_leading", ""); string(got.Raw) != "value of [ leading]" {
		t.Errorf("the renamed key: %v", got)
	}
}
