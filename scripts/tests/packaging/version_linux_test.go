//go:build suite

package packaging

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// The sources pass through the states between two releases: a commit, a changed tree, a later
// commit, the release, and a source archive of it.
func TestBuildShowsItsCommit(t *testing.T) {
	testtools.Need(t, "git", "make", "curl", "dpkg", "dpkg-deb")
	sources := shell{t, checkout.Copy(t), nil}.with(
		"GOFLAGS=-buildvcs=false "+os.Getenv("GOFLAGS"), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1",
		"GIT_AUTHOR_NAME=test", "GIT_AUTHOR_EMAIL=test@example.com", "GIT_COMMITTER_NAME=test", "GIT_COMMITTER_EMAIL=test@example.com")
	program := filepath.Join(sources.dir, "bin/fencepost")
	setVersion := func(version string) {
		sources.run("sed", "-i", `s/^const version = .*/const version = "`+version+`"/`, "cmd/fencepost/version.go")
	}
	commitAt := func(time string) (hash string) {
		sources.run("git", "add", "-A")
		sources.with("GIT_COMMITTER_DATE="+time).run("git", "commit", "-qm", "Change")
		return sources.run("git", "rev-parse", "HEAD")
	}
	wantBuild := func(version, details string, makeArgs ...string) {
		t.Helper()
		sources.run(append([]string{"make", "-s", "build"}, makeArgs...)...)
		got := sources.run(program, "version")
		if !strings.HasPrefix(got, "fencepost "+version+" (") || !strings.HasSuffix(got, details+")") {
			t.Errorf("got %q, want version %s and %q", got, version, details)
		}
	}
	installed := "0.1.0" // also the version of the package of 0.2.0
	wantUpgrade := func(version string) {
		t.Helper()
		sources.run("dpkg", "--compare-versions", version, "gt", installed)
		installed = version
	}

	sources.run("sed", "-i", "s/compression: xz/compression: none/", "deploy/debian/nfpm/nfpm.yaml") // it takes long
	setVersion("0.3.0-dev")
	sources.run("git", "init", "-q")
	hash := commitAt("2027-01-02T03:04:05+09:00")
	version := "0.3.0-dev+" + hash[:7]
	wantBuild(version, ", commit "+hash)
	wantNodeShows(t, program, version)
	sources.run("make", "-s", "deb")
	packaged := sources.run("sh", "-c", "dpkg-deb --field dist/*.deb Version")
	if want := "0.3.0~dev.20270101180405+" + hash[:7]; packaged != want {
		t.Errorf("the package has version %s, want %s", packaged, want)
	}
	wantUpgrade(packaged)

	writeText(t, filepath.Join(sources.dir, "new file"), "")
	wantBuild(version+".modified", ", commit "+hash+", modified")
	if got := sources.run("scripts/version.sh", "program"); got != version+".modified" {
		t.Errorf("version.sh prints %s, want %s.modified", got, version)
	}
	wantUpgrade(sources.run("scripts/version.sh", "debian"))

	commitAt("2027-01-01T18:04:06Z")
	wantUpgrade(sources.run("scripts/version.sh", "debian"))

	setVersion("0.3.0")
	hash = commitAt("2027-01-03T00:00:00Z")
	wantBuild("0.3.0", ", commit "+hash)
	wantUpgrade(sources.run("scripts/version.sh", "debian"))
	fromClone := readText(t, program)

	// An archive may be unpacked inside somebody else's repository.
	if err := os.Rename(filepath.Join(sources.dir, ".git"), filepath.Join(sources.dir, "../.git")); err != nil {
		t.Fatal(err)
	}
	wantBuild("0.3.0", ", commit "+hash, "SOURCE_COMMIT="+hash)
	if readText(t, program) != fromClone {
		t.Error("a clone and a source archive of one commit give different programs")
	}
	setVersion("0.4.0-dev")
	wantBuild("0.4.0-dev", sources.run("go", "env", "GOARCH"))
	wantUpgrade(sources.run("scripts/version.sh", "debian"))
}

// wantNodeShows starts a node, and checks each place where an operator looks for its version.
func wantNodeShows(t *testing.T, program, version string) {
	t.Helper()
	cluster := nodes.Start(t, nodes.Config{Program: program, Count: 1, Flags: nodes.StableFlags()})
	node := cluster.Nodes[0]
	defer cluster.Terminate(node)
	cli := shell{t, cluster.Dir, cluster.ClientEnv()}
	for place, text := range map[string]string{
		"--version":       cli.run(program, "--version"),
		"version -o json": cli.run(program, "version", "-o", "json"),
		"cluster status":  cli.run(program, "cluster", "status"),
		"GET /v1/cluster": cli.run("curl", "-fsS", node.URL()+"/v1/cluster"),
		"GET /metrics":    cli.run("curl", "-fsS", node.URL()+"/metrics"),
		"the log":         node.Logs(),
	} {
		if !strings.Contains(text, version) {
			t.Errorf("%s does not show %s:\n%s", place, version, text)
		}
	}
}
