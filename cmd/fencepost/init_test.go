package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdir"
	"fencepost/scripts/testkit/testtools"
)

// A folder needs no flag, wherever it is, and nor does the admin's configuration.
func TestInitFoldersWorkWhereverTheyAreCopied(t *testing.T) {
	t.Parallel()
	bin := testtools.Program(t)
	dir := filepath.Join(t.TempDir(), "c")
	ports := testtools.Ports(t, 6)
	args := []string{"init", "--dir", dir}
	for i, host := range []string{"localhost", "LOCALHOST.", "https://127.0.0.1"} {
		args = append(args, fmt.Sprintf("%s:%d:%d", host, ports[i], ports[3+i]))
	}
	if code, out, errs := command(t, "", args...); code != 0 || errs != "" || !strings.Contains(out, "export FENCEPOST_CONFIG=") {
		t.Fatalf("exit %d: %s%s", code, out, errs)
	}
	before := testdir.Contents(t, dir)
	if code, out, errs := command(t, "", args...); code != 0 || strings.Count(out, "(unchanged)") != 3 || testdir.Contents(t, dir) != before {
		t.Fatalf("a second run: exit %d: %s%s", code, out, errs)
	}
	moved := func(folder string) string {
		to := filepath.Join(t.TempDir(), "a: #folder")
		if err := os.Rename(filepath.Join(dir, folder), to); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(to, "fencepost.yaml")
	}
	var servers []*nodes.Process
	for _, name := range []string{"n1", "n2", "n3"} {
		p := &nodes.Process{Name: name, Log: filepath.Join(t.TempDir(), "log")}
		server := exec.Command(bin, "server", "--config", moved("nodes/"+name), "--disk-bound", "2m")
		p.EndWith(t)
		if err := p.Launch(server, false); err != nil {
			t.Fatal(err)
		}
		servers = append(servers, p)
	}
	admin := moved("admin")
	poll.Eventually(t, "the cluster is up", func() bool {
		_, out, _ := command(t, "", "cluster", "status", "--config", admin)
		return strings.HasPrefix(out, "OK: 3 of 3")
	})
	if code, _, errs := command(t, "", "leases", "--config", admin, "--auth-token", "fp_other"); code != exitRefused {
		t.Errorf("with another token: exit %d: %s", code, errs)
	}
	for _, p := range servers {
		if log := p.Logs(); strings.Contains(log, "is ignored") || strings.Contains(log, "--expect") {
			t.Errorf("%s warns about its configuration:\n%s", p.Name, log)
		}
	}
}

func TestAuthUpdatesTheFoldersOfInit(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	original, copied := filepath.Join(dir, "auth.yaml"), filepath.Join(dir, "nodes", "n1", "auth.yaml")
	for _, tt := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"init", "n1=10.0.0.1", "--dir", dir}, 0, "3 or 5 nodes"},
		{[]string{"auth", "add", "job", "--read", "a", "--auth-file", original}, 0, "Updated the folders"},
		{[]string{"auth", "can", "job", "read", "a", "--auth-file", copied}, 0, ""},
		{[]string{"auth", "remove", "job", "--auth-file", copied}, 0, "is a copy"},
		{[]string{"auth", "add", "other", "--auth-file", original}, 0, "still have the old permissions"},
		{[]string{"init", "--dir", dir}, exitRefused, "only a copy"},
		{[]string{"init", "add", "n2=10.0.0.300", "--dir", dir}, exitUsage, "not a valid IP address"},
	} {
		if code, _, errs := command(t, "", tt.args...); code != tt.code || !strings.Contains(errs, tt.says) {
			t.Fatalf("%v: exit %d, want %d with %q: %s", tt.args, code, tt.code, tt.says, errs)
		}
	}
}
