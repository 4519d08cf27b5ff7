//go:build suite

package compat

import (
	"context"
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

// The release writes the directory and begins to replace its CAs. Today's init carries on with each
// of its subcommands. Node n3 stays on a recent release, so both versions must understand every folder.
func TestInitWorksOnTheDirectoryOfARelease(t *testing.T) {
	forEach(t, since(v020), func(t *testing.T, v *version) {
		s := &site{t: t, dir: t.TempDir(), running: map[string]*nodes.Process{}}
		s.run(v, "init", "--dir=.", s.newAddress("n1"), s.newAddress("n2"), s.newAddress("n3"))
		before := testdir.Contents(t, s.dir)
		s.run(current, "init")
		if after := testdir.Contents(t, s.dir); after != before {
			t.Fatalf("init without arguments has changed the directory from\n%s\nto\n%s", before, after)
		}
		versions := map[string]*version{"n1": current, "n2": current, "n3": current}
		if v.isRecent() {
			versions["n3"] = v
		}
		s.restart(versions)
		token := s.run(current, "acquire", "job", "--ttl=1h", "-o", "token")

		s.run(v, "init", "ca", "new")
		for _, step := range []string{"ca use", "ca drop", "renew --valid-for=100d"} {
			certificate := s.read("nodes/n3/api.crt") + s.read("nodes/n3/api-ca.crt")
			s.run(current, strings.Fields("init "+step)...)
			if s.read("nodes/n3/api.crt")+s.read("nodes/n3/api-ca.crt") == certificate {
				t.Fatalf("init %s has changed no certificate", step)
			}
			s.restart(versions)
		}

		s.run(current, "init", "move", s.newAddress("n2"))
		s.restart(versions)
		s.run(current, "init", "add", s.newAddress("n4"))
		s.start("n4", current)
		s.awaitHealthy()
		s.run(current, "cluster", "remove", "n1")
		s.stop("n1")
		s.run(current, "init", "remove", "n1")
		s.awaitHealthy()

		reader := s.run(current, "auth", "add", "reader", "--read=result")
		s.run(current, "auth", "wait")
		s.run(v, "kv", "put", "result", "still held", "--token", token, "--guard=held")
		if got := s.run(v, "kv", "get", "result", "--auth-token", reader); got != "still held" {
			t.Errorf("got %q", got)
		}
		s.run(v, "init", "renew") // the release can still work on the directory
	})
}

// A site is a directory of 'fencepost init', whose nodes run from their folders.
type site struct {
	t       *testing.T
	dir     string
	running map[string]*nodes.Process
}

func (s *site) newAddress(name string) string {
	ports := testtools.Ports(s.t, 2)
	return fmt.Sprintf("%s=127.0.0.1:%d:%d", name, ports[0], ports[1])
}

func (s *site) read(path string) string {
	content, err := os.ReadFile(filepath.Join(s.dir, path))
	must(s.t, err)
	return string(content)
}

// command prepares a command of the admin, with the admin's folder if there is one.
func (s *site) command(v *version, args ...string) *exec.Cmd {
	cmd := command(s.t.Context(), s.dir, v.program, args...)
	cmd.Env = append(cmd.Env, "FENCEPOST_TIMEOUT="+patience.String())
	config := filepath.Join(s.dir, "admin/fencepost.yaml")
	if _, err := os.Stat(config); err == nil {
		cmd.Env = append(cmd.Env, "FENCEPOST_CONFIG="+config)
	}
	return cmd
}

func (s *site) run(v *version, args ...string) string {
	s.t.Helper()
	return mustOutput(s.t, s.command(v, args...))
}

func (s *site) start(name string, v *version) {
	p := &nodes.Process{Name: name, Log: filepath.Join(s.t.TempDir(), "log")}
	p.OnCrash = func(state *os.ProcessState) { s.t.Errorf("%s has exited: %s", name, state) }
	p.EndWith(s.t)
	args := append([]string{"server", "--config", filepath.Join("nodes", name, "fencepost.yaml")}, patientFlags()...)
	must(s.t, p.Launch(command(context.Background(), s.dir, v.program, args...), false))
	s.running[name] = p
}

func (s *site) stop(name string) {
	must(s.t, s.running[name].Kill())
	delete(s.running, name)
}

// restart stops all nodes before it starts any, so that nothing depends on what they had loaded.
func (s *site) restart(versions map[string]*version) {
	s.t.Helper()
	for name := range s.running {
		s.stop(name)
	}
	for name, v := range versions {
		s.start(name, v)
	}
	s.awaitHealthy()
}

func (s *site) awaitHealthy() {
	s.t.Helper()
	want := fmt.Sprintf("OK: %d of %[1]d", len(s.running))
	poll.Succeeds(s.t, func() error {
		out, err := output(s.command(current, "cluster", "status", "--timeout=5s"))
		if !strings.Contains(out, want) {
			return fmt.Errorf("want %q, got %v:\n%s", want, err, out)
		}
		return nil
	})
}
