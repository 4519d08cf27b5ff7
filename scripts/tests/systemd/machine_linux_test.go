//go:build suite

package systemd

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// A machine is a Debian system under systemd-nspawn. Its disk lasts until the test ends.
type machine struct {
	t             *testing.T
	name, address string
	id            string // unique among all labs: names the network namespace and the cgroup
	root          string

	nspawn *exec.Cmd // nil while the machine is off
	pid    string    // of the machine's systemd
}

func (m *machine) cgroup() string { return "/sys/fs/cgroup/" + m.id }

// start turns the machine on, and returns when it has booted.
func (m *machine) start() {
	m.t.Helper()
	m.powerOn()
	poll.Succeeds(m.t, func() error {
		state, err := m.try("systemctl is-system-running --wait")
		if state == "degraded" { // a test may expect a unit to fail
			return nil
		}
		return err
	})
}

// powerOn returns as soon as the machine's systemd runs.
func (m *machine) powerOn() {
	m.t.Helper()
	must(m.t, os.Mkdir(m.cgroup(), 0o755))
	cgroup, err := os.Open(m.cgroup())
	must(m.t, err)
	defer cgroup.Close()
	console, err := os.Create(m.root + ".console")
	must(m.t, err)
	defer console.Close()

	cmd := exec.Command("systemd-nspawn", "--quiet", "--boot", "--directory", m.root,
		"--register=no", "--keep-unit", "--console=pipe", "--resolv-conf=off", "--timezone=off", "--link-journal=no",
		"--machine", m.id, "--network-namespace-path", "/run/netns/"+m.id, "--bind-ro", os.Getenv(packagesVariable)+":/packages")
	cmd.Stdout = console
	cmd.Stderr = console
	cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	must(m.t, cmd.Start())
	m.nspawn = cmd

	poll.Succeeds(m.t, func() error {
		pids, _ := os.ReadFile(m.cgroup() + "/payload/init.scope/cgroup.procs")
		for pid := range strings.FieldsSeq(string(pids)) {
			status, _ := os.ReadFile("/proc/" + pid + "/status")
			_, listening := os.Stat("/proc/" + pid + "/root/run/systemd/private")
			if listening == nil && strings.Contains(string(status), "NSpid:\t"+pid+"\t1\n") {
				m.pid = pid
				return nil
			}
		}
		said, _ := os.ReadFile(console.Name())
		return fmt.Errorf("systemd has not started on %s:\n%s", m.name, said)
	})
}

// halt shuts the machine down in order.
func (m *machine) halt() {
	m.t.Helper()
	must(m.t, m.nspawn.Process.Signal(syscall.SIGTERM))
	hung := time.AfterFunc(patience, m.killAll)
	m.waitUntilOff()
	if !hung.Stop() {
		m.t.Fatalf("%s did not shut down within %s", m.name, patience)
	}
}

// crash ends all of the machine's processes at once.
func (m *machine) crash() {
	m.t.Helper()
	m.killAll()
	m.waitUntilOff()
}

func (m *machine) reboot() {
	m.t.Helper()
	m.halt()
	m.start()
}

func (m *machine) killAll() {
	if err := os.WriteFile(m.cgroup()+"/cgroup.kill", []byte("1"), 0); err != nil {
		m.t.Error(err)
	}
}

func (m *machine) waitUntilOff() {
	m.t.Helper()
	_ = m.nspawn.Wait() // it reports the signal that we sent
	m.nspawn = nil
	m.pid = ""
	must(m.t, removeCgroup(m.cgroup()))
}

// discard ends the machine after its test. If the test failed, it first shows the end of the journal.
func (m *machine) discard() {
	if m.nspawn == nil {
		return
	}
	if m.t.Failed() {
		journal, _ := m.try("journalctl --no-pager --lines 25 | cut -c 1-300")
		m.t.Logf("the journal of %s:\n%s", m.name, journal)
	}
	m.crash()
}

// run runs a bash script as root, and returns its output and error output, trimmed. The first command
// that fails ends the script and the test.
func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	must(m.t, err)
	return out
}

// try is run for a script that may fail. The error wraps an *exec.ExitError.
func (m *machine) try(script string) (string, error) { return m.tryAs("root", script) }

// runAs is run for another user, in that user's home directory.
func (m *machine) runAs(user, script string) string {
	m.t.Helper()
	out, err := m.tryAs(user, script)
	must(m.t, err)
	return out
}

func (m *machine) tryAs(user, script string) (string, error) {
	if m.pid == "" {
		return "", fmt.Errorf("%s is off", m.name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--target", m.pid, "--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd",
		"setpriv", "--reuid", user, "--regid", user, "--init-groups", "--reset-env",
		"bash", "-eo", "pipefail", "-c", "cd\n"+script)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin"}
	cmd.WaitDelay = time.Minute // a process that the script left behind may have our pipe
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s@%s: %s\n%w\n%s", user, m.name, script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// await repeats a script as root until it succeeds, and returns its last output.
func (m *machine) await(script string) string {
	m.t.Helper()
	var out string
	poll.Succeeds(m.t, func() (err error) {
		out, err = m.try(script)
		if err != nil {
			time.Sleep(200 * time.Millisecond) // each attempt starts several processes
		}
		return err
	})
	return out
}

// write makes a file that belongs to root and that everybody can read, with its directories.
// It can't reach below the machine's own mounts, such as /run and /tmp.
func (m *machine) write(path, content string) {
	m.t.Helper()
	must(m.t, os.MkdirAll(filepath.Dir(m.root+path), 0o755))
	must(m.t, os.WriteFile(m.root+path, []byte(content), 0o644))
}

// install installs or upgrades the package as an unattended job would: nobody answers a question.
func (m *machine) install(v version) string {
	m.t.Helper()
	return m.run("DEBIAN_FRONTEND=noninteractive apt-get install -y " + v.path())
}

// trust adds another machine's host key to admin's known_hosts.
func (m *machine) trust(other *machine) {
	m.t.Helper()
	key := other.run("cat /etc/ssh/ssh_host_ed25519_key.pub")
	m.runAs("admin", fmt.Sprintf("echo '%s,%s %s' >>.ssh/known_hosts", other.name, other.address, key))
}
