package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdir"
	"fencepost/scripts/testkit/testtools"
)

func TestInitAndAuthFindTheirClusterOrSayWhereItIs(t *testing.T) {
	t.Parallel()
	top, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	cluster, elsewhere := filepath.Join(top, "fencepost-cluster"), t.TempDir()
	config := "--config=" + filepath.Join(cluster, "admin/fencepost.yaml")
	for _, tt := range []struct {
		in, args string
		code     int
		says     string
	}{
		{top, "init n1=10.0.0.1", 0, cluster + "/nodes/n1"},
		{top, "init -o json", 0, cluster + "/admin/fencepost.yaml"},
		{cluster + "/nodes/n1", "init renew", 0, cluster + "/nodes/n1"},
		{cluster + "/admin", "init add n2=10.0.0.2", 0, cluster + "/nodes/n2"},
		{cluster + "/nodes", "init n9=10.0.0.9", exitRefused, "has a cluster already"},
		{top, "auth add job --read a", 0, cluster + "/auth.yaml"},
		{cluster + "/admin", "auth can job read a", 0, "yes"},
		{elsewhere, "init renew " + config, exitUsage, "--dir " + cluster},
		{elsewhere, "auth add job " + config, exitUsage, "--auth-file " + cluster + "/auth.yaml"},
		{elsewhere, "init n1=10.0.1.1 " + config, 0, "fencepost-cluster/nodes/n1"},
		{elsewhere, "init renew " + config, 0, "your configuration file is of the cluster in " + cluster},
	} {
		cmd := exec.Command(testtools.Program(t), strings.Fields(tt.args)...)
		cmd.Dir = tt.in
		out, _ := cmd.CombinedOutput()
		if code := cmd.ProcessState.ExitCode(); code != tt.code || !strings.Contains(string(out), tt.says) {
			t.Fatalf("%s in %s: exit %d, want %d with %q:\n%s", tt.args, tt.in, code, tt.code, tt.says, out)
		}
	}
	for _, stray := range []string{top + "/auth.yaml", elsewhere + "/auth.yaml", cluster + "/nodes/fencepost-cluster"} {
		if _, err := os.Stat(stray); err == nil {
			t.Errorf("%s was made", stray)
		}
	}
}

// The nodes' copies are then the only ones, and a new original would overwrite them.
func TestAuthChangesNothingIfTheClustersOriginalIsMissing(t *testing.T) {
	t.Parallel()
	top := t.TempDir()
	cluster := filepath.Join(top, "fencepost-cluster")
	original := filepath.Join(cluster, "auth.yaml")
	runIn := func(dir, args string) (code int, output string) {
		cmd := exec.Command(testtools.Program(t), strings.Fields(args)...)
		cmd.Dir = dir
		out, _ := cmd.CombinedOutput()
		return cmd.ProcessState.ExitCode(), string(out)
	}
	expectRefusal := func(dir, args string) {
		t.Helper()
		before := testdir.Contents(t, filepath.Join(cluster, "nodes"))
		if code, out := runIn(dir, args); code != exitRefused || !strings.Contains(out, "is missing: put it back") {
			t.Fatalf("%s in %s: exit %d:\n%s", args, dir, code, out)
		}
		if _, err := os.Stat(original); err == nil {
			t.Fatalf("%s in %s has made a new original", args, dir)
		}
		if testdir.Contents(t, filepath.Join(cluster, "nodes")) != before {
			t.Fatalf("%s in %s has changed the nodes' folders", args, dir)
		}
	}
	if code, out := runIn(top, "init n1=10.0.0.1"); code != exitDone {
		t.Fatal(out)
	}
	if err := errors.Join(os.Remove(original), os.Symlink(original, filepath.Join(top, "link"))); err != nil {
		t.Fatal(err)
	}

	expectRefusal(cluster, "auth add job")
	expectRefusal(top, "auth add job")
	expectRefusal(cluster+"/admin", "auth add job --replace")
	expectRefusal(cluster, "auth add job --auth-file auth.yaml")
	expectRefusal(cluster+"/nodes", "auth add job --auth-file ../auth.yaml")
	expectRefusal(top, "auth add job --auth-file link")
	expectRefusal(cluster, "auth remove admin")
	if err := os.Symlink(filepath.Join(top, "gone"), original); err != nil {
		t.Fatal(err)
	}
	expectRefusal(cluster, "auth add job")

	for dir, args := range map[string]string{t.TempDir(): "auth add job", cluster: "auth add job --auth-file other.yaml"} {
		if code, out := runIn(dir, args); code != exitDone || !strings.Contains(out, "is a new file") {
			t.Errorf("%s in %s: exit %d:\n%s", args, dir, code, out)
		}
	}
}

// Without cluster.yaml, a change would not reach the nodes' copies, and a new original would later overwrite them.
func TestAuthChangesNothingIfTheClustersStateFileIsMissing(t *testing.T) {
	t.Parallel()
	cluster := filepath.Join(t.TempDir(), "cluster")
	if out, err := exec.Command(testtools.Program(t), "init", "--dir", cluster, "n1=10.0.0.1").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, file := range []string{"cluster.yaml", "auth.yaml"} {
		if err := os.Remove(filepath.Join(cluster, file)); err != nil {
			t.Fatal(err)
		}
		before := testdir.Contents(t, cluster)
		add := exec.Command(testtools.Program(t), "auth", "add", "job")
		add.Dir = cluster
		out, _ := add.CombinedOutput()
		if code := add.ProcessState.ExitCode(); code != exitRefused || !strings.Contains(string(out), "cluster.yaml is missing or damaged") {
			t.Errorf("without %s: exit %d:\n%s", file, code, out)
		}
		if testdir.Contents(t, cluster) != before {
			t.Errorf("without %s, auth add has changed the directory", file)
		}
	}
}
