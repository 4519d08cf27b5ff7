package testnet

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// Network has only loopback. All of 127.0.0.0/8 and every port are the test's.
type Network struct {
	// DNS are the name servers of /etc/resolv.conf, in order. They have the same records.
	DNS [2]*NameServer

	t     testing.TB
	work  chan func() // for the thread that is inside; nil: the whole process is
	rules atomic.Int64
}

// Need skips the test unless it can have a private network.
func Need(t testing.TB) {
	t.Helper()
	testtools.Need(t, "ip", "nft")
	if os.Geteuid() != 0 {
		testtools.Missing(t, "needs root, for a network namespace")
	}
}

// New makes a network beside the test's own. Only what [Network.Do] opens or starts is inside.
func New(t testing.TB) *Network {
	t.Helper()
	Need(t)
	n := &Network{t: t, work: make(chan func())}
	entered := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that no other goroutine gets this thread
		err := syscall.Unshare(syscall.CLONE_NEWNET | syscall.CLONE_NEWNS)
		if err == nil {
			err = syscall.Mount("none", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "")
		}
		if entered <- err; err == nil {
			for f := range n.work {
				f()
			}
		}
		select {} // the end of the thread would kill each child with a Pdeathsig that it ever started, for any test
	}()
	if err := <-entered; err != nil {
		testtools.Missing(t, "needs a network namespace: "+err.Error())
	}
	t.Cleanup(func() { close(n.work) })
	n.setUp()
	return n
}

// Here sets up the network of a process that was started in network and mount namespaces of its own.
func Here(t testing.TB) *Network {
	t.Helper()
	n := &Network{t: t}
	n.setUp()
	return n
}

func (n *Network) setUp() {
	n.t.Helper()
	n.Run("ip", "link", "set", "lo", "up")
	n.Run("nft", "add table inet edgenet")
	n.DNS = [2]*NameServer{n.serveDNS("127.0.53.1"), n.serveDNS("127.0.53.2")}
	n.Replace("/etc/resolv.conf", "nameserver 127.0.53.1\nnameserver 127.0.53.2\n")
	n.Replace("/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")
}

// Do calls f inside the network. The sockets that it opens and the processes that it starts stay
// there. A nil Network is the test's own.
func (n *Network) Do(f func() error) error {
	if n == nil || n.work == nil {
		return f()
	}
	done := make(chan error)
	n.work <- func() { done <- f() }
	return <-done
}

// Run runs a program inside the network, and returns its output.
func (n *Network) Run(program string, args ...string) string {
	n.t.Helper()
	var out []byte
	if err := n.Do(func() (err error) { out, err = exec.Command(program, args...).CombinedOutput(); return err }); err != nil {
		n.t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

// Replace hides a file behind another, in this mount namespace only.
func (n *Network) Replace(path, content string) {
	n.t.Helper()
	file := filepath.Join(n.t.TempDir(), filepath.Base(path))
	if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
		n.t.Fatal(err)
	}
	if err := n.Do(func() error { return syscall.Mount(file, path, "", syscall.MS_BIND, "") }); err != nil {
		n.t.Fatalf("mounting over %s: %v", path, err)
	}
}

// Name sets the IPv4 addresses of a name on both name servers. Without any, the name does not exist.
// Nodes with neither TLS nor permissions refuse requests for a name that has a dot.
func (n *Network) Name(name string, addresses ...string) {
	for _, server := range n.DNS {
		server.set(name, addresses...)
	}
}

// Rule is a rule of the packet filter, in a chain of its own.
type Rule struct {
	net   *Network
	chain string
}

// Filter counts the packets that an nftables expression matches, such as "ip daddr 127.0.1.1 tcp dport 7001",
// and gives them a verdict: "drop", "accept" or "reject with tcp reset".
// It filters on input, because a drop on output is an error that the sender sees.
func (n *Network) Filter(match, verdict string) *Rule {
	n.t.Helper()
	r := &Rule{net: n, chain: fmt.Sprint("inet edgenet rule", n.rules.Add(1))}
	n.Run("nft", fmt.Sprintf("add chain %s { type filter hook input priority 0; }; add rule %[1]s %s counter %s", r.chain, match, verdict))
	return r
}

// Packets is how many packets the rule has matched.
func (r *Rule) Packets() int {
	r.net.t.Helper()
	listed := r.net.Run("nft", "list chain "+r.chain)
	found := regexp.MustCompile(`packets (\d+)`).FindStringSubmatch(listed)
	if found == nil {
		r.net.t.Fatalf("no counter in:\n%s", listed)
	}
	count, _ := strconv.Atoi(found[1])
	return count
}

// Remove ends the rule. It fails the test if the rule never matched a packet.
func (r *Rule) Remove() {
	r.net.t.Helper()
	if r.Packets() == 0 {
		r.net.t.Errorf("the fault did not land:\n%s", r.net.Run("nft", "list chain "+r.chain))
	}
	r.net.Run("nft", "flush chain "+r.chain)
}
