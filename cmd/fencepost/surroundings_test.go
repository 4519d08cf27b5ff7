package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// Commands meet surroundings that their user did not expect: a container without files, or another directory.

func TestRestoreFromAPipeNeedsNoDirectory(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	token := c.API.Acquire("db", time.Hour)
	before := strings.Repeat("before", 50_000) // more than a pipe takes at once
	c.API.Put("k", token, before)
	missing := filepath.Join(t.TempDir(), "missing")
	inImage := func(stdin string, args ...string) (stdout string, err error) {
		cmd := exec.CommandContext(t.Context(), c.Program, append(args, "--endpoints", c.Endpoints(), "--timeout", "2m")...)
		cmd.Env = []string{"TMPDIR=" + missing} // and no HOME, USER or PATH
		cmd.Stdin = strings.NewReader(stdin)
		out, err := cmd.Output()
		return string(out), err
	}
	backup, err := inImage("", "snapshot", "save", "-")
	if err != nil {
		t.Fatal(err)
	}
	c.API.Put("k", token, "after")

	if _, err := inImage(backup[:len(backup)-1], "snapshot", "restore", "-", "--yes"); err == nil {
		t.Error("a backup that is cut off was restored")
	}
	c.API.AwaitKey(c.Nodes[0], "k", "after")
	for _, args := range [][]string{{"snapshot", "inspect", "-"}, {"snapshot", "restore", "-", "--yes"}, {"acquire", "new"}, {"cluster", "status"}} {
		if out, err := inImage(backup, args...); err != nil {
			t.Errorf("%q: %v: %s", args, err, out)
		}
	}
	c.API.AwaitKey(c.Nodes[0], "k", before)
}

func TestErrorsNameTheWorkingDirectory(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	endpoint := "--endpoints=" + workingNode(t).URL
	for _, line := range []string{
		"auth list", "auth can p read", "auth rotate p", "auth remove p", "auth grant p --admin", "leases --config client.yaml",
		"recover --data-dir data", "debug log --data-dir data", "snapshot inspect backup.fp",
		"snapshot restore backup.fp --yes " + endpoint, "snapshot save backups --keep 7 " + endpoint,
		"leases --auth-token-file ops.token " + endpoint, "leases --tls-ca ca.crt " + endpoint,
	} {
		if code, _, stderr := command(t, "", strings.Fields(line)...); code == exitDone || !strings.Contains(stderr, "in the working directory, "+dir) {
			t.Errorf("%s: exit %d: %s", line, code, stderr)
		}
	}
	if _, _, stderr := command(t, "", "snapshot", "inspect", filepath.Join(dir, "backup.fp")); strings.Contains(stderr, "working directory") {
		t.Errorf("a whole path: %s", stderr)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the commands have made %v", left)
	}
}

func TestANodeInTheWrongDirectoryIsWarnedOf(t *testing.T) {
	config := writeConfig(t, "server: {data-dir: data}")
	right := filepath.Dir(config)
	if err := os.Mkdir(filepath.Join(right, "data"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	_, _, stderr := spelledAs(t, "data-dir", "server", "--config", config)
	if !strings.Contains(stderr, "starts without data") || !strings.Contains(stderr, "If you mean "+filepath.Join(right, "data")) {
		t.Errorf("in another directory: %s", stderr)
	}
	t.Chdir(right)
	if _, _, stderr := spelledAs(t, "data-dir", "server", "--config", config); stderr != "" {
		t.Errorf("in the right directory: %s", stderr)
	}
}

func TestANewPermissionsFileIsAnnounced(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, isNew := range []bool{true, false} {
		code, _, stderr := command(t, "", "auth", "add", "p", "--replace")
		if code != exitDone || strings.Contains(stderr, filepath.Join(dir, "auth.yaml")+" is a new file") != isNew {
			t.Errorf("new is %v: exit %d: %s", isNew, code, stderr)
		}
	}
}

func TestALockedCommandFindsTheConfigurationInAnyDirectory(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("FENCEPOST_CONFIG", "client.yaml")
	if got := strings.Join(new(environment).connectionVariables(), " "); !strings.Contains(got, "FENCEPOST_CONFIG="+filepath.Join(dir, "client.yaml")) {
		t.Errorf("got %s", got)
	}
}
