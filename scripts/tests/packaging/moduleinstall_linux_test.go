//go:build suite

package packaging

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// Go knows where this host's repositories are without asking it, and git is sent to a local one.
const publicName = "github.com/somebody/fencepost"

// Users install the renamed modules from git and from a module zip, before and after a release.
// Only the download of our dependencies uses the network.
func TestModulesInstallOutsideTheCheckout(t *testing.T) {
	t.Parallel()
	owner := newOwner(t)
	repository := owner.dir
	owner.run("make", "module", "NAME="+publicName)
	owner.run("go", "list", "-C", "integrations", "-test", "-deps", "./...") // the checkout still works
	owner.run("git", "init", "-q")
	owner.run("git", "add", "-A")
	owner.run("git", "commit", "-qm", "Rename")

	dependencies := downloadsOf(owner)
	cache := t.TempDir()
	fromGit := func() shell { return newUser(owner, cache, "GOPROXY="+dependencies, "GONOPROXY="+publicName) }
	cluster := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags()})
	runExamples(fromGit(), repository, cluster.URLs()[0])
	getIntegrations(fromGit(), "latest", "v0.0.0-")

	owner.run("sed", "-i", `/^const version/s/-dev//`, "cmd/fencepost/version.go")
	owner.run("scripts/module.sh", "--release")
	version := owner.run("go", "list", "-C", "integrations", "-m", "-f", "{{.Version}}", publicName)
	owner.run("git", "add", "-A")
	owner.run("git", "commit", "-qm", "Release")
	owner.run("git", "tag", version)
	owner.run("git", "tag", "integrations/"+version)
	getIntegrations(fromGit(), version, version)

	// Go has built the modules' zips from git. Now they are all there is.
	zips := t.TempDir()
	owner.run("mkdir", zips+"/github.com")
	owner.run("cp", "-r", cache+"/cache/download/github.com/somebody", zips+"/github.com")
	owner.run("rm", "-rf", ".git", cache+"/cache/vcs", cache+"/cache/download/github.com/somebody", cache+"/github.com/somebody")
	fromZip := func() shell { return newUser(owner, cache, "GOPROXY=file://"+zips+","+dependencies) }
	getIntegrations(fromZip(), version, version) // first: with GONOPROXY set, a cached client would hide them
	runExamples(fromZip(), repository, cluster.URLs()[0])
}

// The guide's commands use a repository whose module was not renamed.
func TestAReplaceUsesARepositoryAsItIs(t *testing.T) {
	t.Parallel()
	owner := newOwner(t)
	owner.run("git", "init", "-q", "-b", "main")
	owner.run("git", "add", "-A")
	owner.run("git", "commit", "-qm", "Import")
	guide := strings.ReplaceAll(checkout.Read(t, "docs/guide/go.md"), "github.com/you/fencepost", publicName)
	replaces := regexp.MustCompile(`-replace=fencepost\S*@main`).FindAllString(guide, -1)
	if len(replaces) != 2 {
		t.Fatalf("the guide has %q, want a replace for the client, and one for the integrations", replaces)
	}

	cache := t.TempDir()
	for i, imported := range []string{"fencepost/client/presence", "fencepost/integrations/gocron"} {
		user := newUser(owner, cache, "GOPROXY="+downloadsOf(owner)+","+owner.run("go", "env", "GOPROXY"), "GONOPROXY="+publicName)
		writeText(t, filepath.Join(user.dir, "main.go"), fmt.Sprintf("package main\nimport _ %q\nfunc main() {}\n", imported))
		user.run(append([]string{"go", "mod", "edit"}, replaces[:i+1]...)...)
		user.run("go", "mod", "tidy")
		user.run("go", "build", "-o", "example", ".")
	}
}

// newOwner returns a shell in a copy of the sources, to which git sends the public name.
func newOwner(t *testing.T) shell {
	testtools.Need(t, "git", "make")
	proxies := strings.TrimSuffix(shell{t, ".", nil}.run("go", "env", "GOPROXY"), ",direct")
	repository := checkout.Copy(t)
	gitConfig := filepath.Join(t.TempDir(), "gitconfig")
	writeText(t, gitConfig, fmt.Sprintf("[url %q]\ninsteadOf = https://%s\n[user]\nname = test\nemail = test@example.com\n", "file://"+repository, publicName))
	owner := shell{t, repository, nil}.
		with("GIT_CONFIG_GLOBAL="+gitConfig, "GIT_CONFIG_NOSYSTEM=1", "GIT_ALLOW_PROTOCOL=file").
		with("GOPROXY="+proxies, "GONOPROXY=none", "GOSUMDB=off", "GOTOOLCHAIN=local")
	owner.run("go", "mod", "download")
	owner.run("go", "mod", "download", "-C", "integrations")
	return owner
}

// downloadsOf returns a value for GOPROXY: the downloads in a module cache have a proxy's layout.
func downloadsOf(owner shell) string {
	return "file://" + owner.run("go", "env", "GOMODCACHE") + "/cache/download"
}

// newUser returns a shell in an empty module, with a module cache of its own.
func newUser(owner shell, cache string, env ...string) shell {
	s := shell{owner.t, owner.t.TempDir(), owner.env}.with("GOMODCACHE="+cache, "GOFLAGS=-modcacherw "+os.Getenv("GOFLAGS")).with(env...)
	s.run("go", "mod", "init", "example.com/user")
	return s
}

var mainOfPage = regexp.MustCompile(`(?s)cat > main.go <<'END'\n(.*?)END\n`)

// runExamples installs the client, and runs the programs of the guide until they say that they work.
func runExamples(s shell, repository, url string) {
	s.t.Helper()
	s.run("go", "get", publicName+"/client")
	for page, want := range map[string]string{"go.md": "I hold db", "partitions.md": "starts at item"} {
		text, err := os.ReadFile(filepath.Join(repository, "docs/guide", page))
		if err != nil {
			s.t.Fatal(err)
		}
		program := regexp.MustCompile(`http://127.0.0.1:700.`).ReplaceAllString(mainOfPage.FindStringSubmatch(string(text))[1], url)
		writeText(s.t, filepath.Join(s.dir, "main.go"), program)
		s.run("go", "build", "-o", "example", ".")
		cmd := exec.CommandContext(s.t.Context(), filepath.Join(s.dir, "example"))
		cmd.Stderr = s.t.Output()
		out, err := cmd.StdoutPipe()
		if err != nil {
			s.t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			s.t.Fatal(err)
		}
		hung := time.AfterFunc(2*time.Minute, func() { cmd.Process.Kill() })
		line, _ := bufio.NewReader(out).ReadString('\n')
		if page == "partitions.md" {
			cmd.Process.Signal(syscall.SIGTERM)
		}
		if err := cmd.Wait(); err != nil || !strings.Contains(line, want) {
			s.t.Errorf("the example of %s printed %q, want %q; error: %v", page, line, want, err)
		}
		hung.Stop()
	}
}

// getIntegrations installs only them, and checks which client comes along. It builds the smallest.
func getIntegrations(s shell, version, wantClient string) {
	s.t.Helper()
	var packages, queries []string
	for _, name := range []string{"gocron", "goose", "k8s"} {
		packages = append(packages, publicName+"/integrations/"+name)
		queries = append(queries, publicName+"/integrations/"+name+"@"+version)
	}
	s.run(append([]string{"go", "get"}, queries...)...)
	s.run(append([]string{"go", "list", "-deps"}, packages...)...)
	s.run("go", "build", packages[0])
	if got := s.run("go", "list", "-m", "-f", "{{.Version}}", publicName); !strings.HasPrefix(got, wantClient) {
		s.t.Errorf("integrations@%s brought the client %s, want %s", version, got, wantClient)
	}
}
