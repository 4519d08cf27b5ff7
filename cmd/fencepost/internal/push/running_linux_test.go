package push

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// start runs a node from its machine's files, and returns once it listens.
func (s *site) start(name string, flags ...string) *nodes.Process {
	p := &nodes.Process{Name: name, Log: filepath.Join(s.TempDir(), "log")}
	p.EndWith(s.T)
	args := []string{"server", "--config", s.on(name, "etc/fencepost.yaml"), "--data-dir", s.on(name, "data"), "--disk-bound", "2m"}
	must(0, p.Launch(exec.Command(testtools.Program(s.T), append(args, flags...)...), false))
	poll.Eventually(s.T, name+" listens", func() bool { return strings.Contains(p.Logs(), `"serving"`) })
	return p
}

func TestPushReturnsWhenTheNodeUsesItsFiles(t *testing.T) {
	s := newSite(t, 1)
	s.push(Options{}, exit.Done)
	node := s.start("n1")

	s.editPermissions(addPrincipal("job"))
	s.push(Options{}, exit.Done, "running", "These nodes use")
	wait := exec.Command(testtools.Program(t), "auth", "wait", "--timeout=1m", "--auth-file", s.here("auth.yaml"), "--config", s.here("admin/fencepost.yaml"), "--auth-token=job")
	if out, err := wait.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	config := s.here("nodes/n1/fencepost.yaml")
	write(config, read(config)+"  max-leases: 5000\n")
	s.push(Options{}, exit.Done, "only after a restart")
	s.changesNothing(Options{}, exit.Done, "only after a restart")
	must(0, node.Kill())
	s.start("n1")
	if out := s.push(Options{}, exit.Done, "running"); strings.Contains(out, "restart") {
		t.Errorf("after the restart:\n%s", out)
	}
}

// A flag on the node's command line hides one of the pushed files, so that only the node can tell.
func TestANodeThatUsesAnotherFileIsNamed(t *testing.T) {
	if testing.Short() {
		t.Skip("long: waits for a node that never loads the file")
	}
	for flag, tt := range map[string]struct{ file, says string }{
		"--raft-tls-ca": {"raft-ca.crt", "n1: uses another raft.crt or raft-ca.crt"},
		"--tls-ca":      {"api-ca.crt", "n1: uses another api.crt or api-ca.crt"},
		"--auth-file":   {"auth.yaml", "n1: uses other permissions"},
	} {
		t.Run(flag, func(t *testing.T) {
			s := newSite(t, 1)
			s.push(Options{}, exit.Done)
			write(s.on("n1", "other"), read(s.on("n1", "etc/"+tt.file)))
			s.start("n1", flag, s.on("n1", "other"))
			if tt.file == permissionsFile {
				s.editPermissions(addPrincipal("job"))
			} else {
				must(s.NewCA())
			}
			poll.Eventually(t, "the push says "+tt.says, func() bool {
				code, out := s.try(Options{Wait: time.Second})
				if code != exit.Unavailable {
					t.Fatalf("exit %d:\n%s", code, out)
				}
				return strings.Contains(out, tt.says)
			})
		})
	}
}

func TestAMemberWithoutAFolderKeepsTheOldSecretInUse(t *testing.T) {
	s := newSite(t, 2)
	s.push(Options{}, exit.Done)
	s.start("n1")
	s.start("n2")
	poll.Eventually(t, "the cluster has formed", func() bool {
		return exec.Command(testtools.Program(t), "leases", "--config", s.here("admin/fencepost.yaml")).Run() == nil
	})
	must(s.Remove([]string{"n2"}))
	s.editPermissions(rotateSecret)
	s.editPermissions(finishSecret)
	s.push(Options{}, exit.Unavailable, "n2: is a member, but has no folder here", "n1: keeps the old node secret until every member has the new one; waiting for n2")
}

// expireCertificates gives the running node n1 certificates that soon expire, and waits until they have.
func (s *site) expireCertificates() {
	brief := s.Directory
	brief.ValidFor = 2 * time.Second
	poll.Eventually(s.T, "n1 has loaded certificates before their end", func() bool {
		brief.ValidFor *= 2
		must(brief.Renew())
		code, _ := s.try(Options{Wait: brief.ValidFor})
		return code == exit.Done
	})
	end := certificatesIn([]byte(read(s.on("n1", "etc/raft.crt"))))[0].NotAfter
	poll.Eventually(s.T, "the certificates have expired", func() bool { return time.Since(end) > time.Second })
}

// Without the CAs' keys, only new CAs can replace expired certificates.
func TestExpiredCertificatesAreReplacedWithTheirCA(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for certificates to expire")
	}
	s := newSite(t, 1)
	s.push(Options{}, exit.Done)
	s.start("n1")
	s.expireCertificates()
	for _, key := range must(filepath.Glob(s.here("ca/*.key"))) {
		must(0, os.Remove(key))
	}

	must(s.NewCA())
	s.push(Options{}, exit.Done)
	must(s.UseCA())
	s.push(Options{}, exit.Done, "These nodes use")
	s.checkInstalled("n1")
}

func TestNoNodeIsRestartedWhileFilesAreGone(t *testing.T) {
	s := newSite(t, 2)
	s.push(Options{}, exit.Done)
	s.start("n1")
	s.start("n2")
	status := func() string {
		out, _ := exec.Command(testtools.Program(t), "cluster", "status", "--config", s.here("admin/fencepost.yaml")).CombinedOutput()
		return string(out)
	}
	poll.Eventually(t, "the cluster has formed", func() bool { return strings.Contains(status(), "2 of 2 voters are up") })
	for _, config := range []string{s.here("nodes/n1/fencepost.yaml"), s.here("nodes/n2/fencepost.yaml")} {
		write(config, read(config)+"  max-leases: 5000\n")
	}
	must(0, os.Remove(s.on("n2", "data/raft.db")))
	poll.Eventually(t, "the status says so", func() bool { return strings.Contains(status(), "Don't restart any node") })

	const why = ": was not restarted: n2 reports that files of its data directory are gone (raft.db)"
	s.push(Options{Restart: true, DryRun: true}, exit.Unavailable, "n1"+why, "n2"+why)
	s.push(Options{Restart: true, Nodes: []string{"n1"}}, exit.Unavailable, "n1"+why)
	s.push(Options{Restart: true}, exit.Unavailable, "n1"+why, "n2"+why)

	if got := read(s.on("n1", "systemctl-calls")) + read(s.on("n2", "systemctl-calls")); got != "" {
		t.Errorf("systemctl %s", got)
	}
}

func TestANodeOfAReplacedClusterIsNotRestarted(t *testing.T) {
	s := newSite(t, 2)
	s.push(Options{}, exit.Done)
	old := s.start("n1")
	survivor := s.start("n2")
	poll.Eventually(t, "the cluster has formed", func() bool {
		out, _ := exec.Command(testtools.Program(t), "cluster", "status", "--config", s.here("admin/fencepost.yaml")).CombinedOutput()
		return strings.Contains(string(out), "2 of 2 voters are up")
	})
	must(0, survivor.Kill())
	if out, err := exec.Command(testtools.Program(t), "recover", "--data-dir", s.on("n2", "data"), "--yes").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s.start("n2")
	poll.Eventually(t, "n1 has stopped", func() bool { return strings.Contains(old.Logs(), "has stopped serving") })
	config := s.here("nodes/n1/fencepost.yaml")
	write(config, read(config)+"  max-leases: 5000\n")

	s.push(Options{Restart: true}, exit.Unavailable, "n1: was not restarted: n1 reports that node n1 has stopped serving")

	if got := read(s.on("n1", "systemctl-calls")); got != "" {
		t.Errorf("systemctl %s", got)
	}
}
