//go:build suite

package systemd

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// A lab is one test's network, 10.0.0.0/24, and the machines in it.
type lab struct {
	t      *testing.T
	dir    string // holds the machines' disks, in memory
	bridge string // the network namespace of the bridge
}

func newLab(t *testing.T) *lab {
	t.Helper()
	dir, err := os.MkdirTemp("/run", "lab")
	must(t, err)
	must(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })

	l := &lab{t: t, dir: dir, bridge: filepath.Base(dir)}
	l.host("ip", "netns", "add", l.bridge)
	l.host("ip", "-n", l.bridge, "link", "add", "br0", "up", "type", "bridge")
	// The operator's key, which logs in as admin on every machine.
	l.host("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(dir, "id_ed25519"))
	return l
}

// node boots a new machine without fencepost. Number 1 is n1, at 10.0.0.1.
func (l *lab) node(number int) *machine {
	l.t.Helper()
	return l.boot(fmt.Sprint("n", number), fmt.Sprint("10.0.0.", number))
}

// operator boots the machine from which the user admin manages the nodes. It has the current
// package and admin's ssh key, and knows the host keys of these machines.
func (l *lab) operator(known ...*machine) *machine {
	l.t.Helper()
	m := l.boot("operator", "10.0.0.100")
	m.install(current)
	key, err := os.ReadFile(filepath.Join(l.dir, "id_ed25519"))
	must(l.t, err)
	m.write("/home/admin/.ssh/id_ed25519", string(key))
	m.run("chown admin: ~admin/.ssh/id_ed25519; chmod 600 ~admin/.ssh/id_ed25519")
	for _, other := range known {
		m.trust(other)
	}
	return m
}

// boot makes a machine from the image, and starts it. It has sshd, and a user admin whose sudo
// needs no password. Its /etc/hosts knows n1 to n5.
func (l *lab) boot(name, address string) *machine {
	l.t.Helper()
	m := &machine{t: l.t, name: name, address: address, id: l.bridge + "-" + name, root: filepath.Join(l.dir, name)}
	for _, dir := range []string{m.root, m.root + ".changes", m.root + ".work"} {
		must(l.t, os.Mkdir(dir, 0o755))
	}
	layers := fmt.Sprintf("lowerdir=%s,upperdir=%s.changes,workdir=%[2]s.work", os.Getenv(imageVariable), m.root)
	must(l.t, syscall.Mount("overlay", m.root, "overlay", 0, layers))

	l.host("ip", "netns", "add", m.id)
	l.host("ip", "-n", l.bridge, "link", "add", name, "master", "br0", "up", "type", "veth", "peer", "name", "eth0", "netns", m.id)
	l.host("ip", "-n", m.id, "address", "add", address+"/24", "dev", "eth0")
	l.host("ip", "-n", m.id, "link", "set", "eth0", "up")
	l.host("ip", "-n", m.id, "link", "set", "lo", "up")

	hosts := "127.0.0.1 localhost\n" + address + " " + name + "\n"
	for number := 1; number <= 5; number++ {
		hosts += fmt.Sprintf("10.0.0.%d n%[1]d\n", number)
	}
	m.write("/etc/hosts", hosts)
	m.write("/etc/hostname", name+"\n")
	m.write("/home/admin/.ssh/authorized_keys", l.host("cat", filepath.Join(l.dir, "id_ed25519.pub"))+"\n")
	l.host("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", m.root+"/etc/ssh/ssh_host_ed25519_key")

	l.t.Cleanup(m.discard)
	m.start()
	m.run("chown -R admin: ~admin/.ssh")
	return m
}

// host runs a program outside the machines, and returns its output.
func (l *lab) host(program string, args ...string) string {
	l.t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		l.t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return strings.TrimSpace(string(out))
}
