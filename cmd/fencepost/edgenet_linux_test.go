//go:build edges

package main

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"fencepost/scripts/testtools"
)

// edgenetProgram is set in the child process of edgenetEnter, to the path of fencepost.
const edgenetProgram = "FENCEPOST_TEST_EDGENET"

// edgenet is a private network that has only loopback. All of 127.0.0.0/8 and every port are the test's.
type edgenet struct {
	t *testing.T
	// dns are the name servers of /etc/resolv.conf, in order. They have the same records.
	dns   [2]*edgenetDNS
	rules atomic.Int64
}

// edgenetEnter runs the calling test or subtest again, in a child process with network and mount
// namespaces of its own. It returns the network in the child, and nil in the parent once the child has ended:
//
//	t.Parallel()
//	net := edgenetEnter(t)
//	if net == nil {
//		return
//	}
func edgenetEnter(t *testing.T) *edgenet {
	t.Helper()
	program := os.Getenv(edgenetProgram)
	if program == "" {
		edgenetRunChild(t)
		return nil
	}
	testtools.UseProgram(program)
	n := &edgenet{t: t}
	n.run("ip", "link", "set", "lo", "up")
	n.run("nft", "add table inet edgenet")
	n.dns = [2]*edgenetDNS{edgenetServeDNS(t, "127.0.53.1"), edgenetServeDNS(t, "127.0.53.2")}
	n.replace("/etc/resolv.conf", "nameserver 127.0.53.1\nnameserver 127.0.53.2\n")
	n.replace("/etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")
	return n
}

func edgenetRunChild(t *testing.T) {
	t.Helper()
	testtools.Need(t, "ip", "nft")
	if os.Geteuid() != 0 {
		testtools.Missing(t, "needs root, for a network namespace")
	}
	var pattern []string
	for name := range strings.SplitSeq(t.Name(), "/") {
		pattern = append(pattern, "^"+regexp.QuoteMeta(name)+"$")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, "-test.v", "-test.timeout=8m", "-test.run="+strings.Join(pattern, "/"))
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return strings.HasSuffix(strings.ToLower(name), "_proxy")
	})
	cmd.Env = append(cmd.Env, edgenetProgram+"="+build(t))
	// With Unshareflags, Go also makes the child's mounts private.
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		testtools.Missing(t, "needs a network namespace: "+err.Error())
	}
	err = cmd.Wait()
	switch {
	case err == nil && strings.Contains(out.String(), "--- SKIP: "+t.Name()+" "):
		t.Skip(out.String())
	case err != nil || !strings.Contains(out.String(), "--- PASS: "+t.Name()+" "):
		t.Fatalf("in its network namespace: %v\n%s", err, &out)
	}
	t.Log(&out)
}

func (n *edgenet) run(program string, args ...string) string {
	n.t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

// replace hides a file behind another, in this mount namespace only.
func (n *edgenet) replace(path, content string) {
	n.t.Helper()
	file := filepath.Join(n.t.TempDir(), filepath.Base(path))
	if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
		n.t.Fatal(err)
	}
	if err := syscall.Mount(file, path, "", syscall.MS_BIND, ""); err != nil {
		n.t.Fatalf("mounting over %s: %v", path, err)
	}
}

// name sets the IPv4 addresses of a name on both name servers. Without any, the name does not exist.
// Nodes with neither TLS nor permissions refuse requests for a name that has a dot.
func (n *edgenet) name(name string, addresses ...string) {
	for _, server := range n.dns {
		server.set(name, addresses...)
	}
}

// edgenetPort is the API port of all nodes that edgenet.cluster starts.
const edgenetPort = "7001"

// edgenetHost is the address of the node with this index: 127.0.1.1, 127.0.1.2 and so on.
func edgenetHost(i int) string { return fmt.Sprint("127.0.1.", i+1) }

// cluster is startProcessesOn with an API address for each node and one port for all, as behind one DNS name.
// Raft stays on 127.0.0.1.
func (n *edgenet) cluster(count int, conf *tls.Config, flags ...string) *processes {
	n.t.Helper()
	next := 0
	return startProcessesOn(n.t, count, conf, func(p *process) []string {
		scheme, _, _ := strings.Cut(p.url, "://")
		var peers []string
		for i := range count {
			peers = append(peers, scheme+"://"+edgenetHost(i)+":"+edgenetPort)
		}
		p.http, p.url = edgenetHost(next)+":"+edgenetPort, peers[next]
		next++
		p.args[slices.Index(p.args, "--http-addr")+1] = p.http
		p.args[slices.Index(p.args, "--peers")+1] = strings.Join(peers, ",")
		return flags
	})
}

// edgenetRule is a rule of the packet filter, in a chain of its own.
type edgenetRule struct {
	net   *edgenet
	chain string
}

// drop silently drops the packets that an nftables expression matches, such as "ip daddr 127.0.1.1 tcp dport 7001".
func (n *edgenet) drop(match string) *edgenetRule {
	n.t.Helper()
	return n.rule(match, "drop")
}

// rule counts the packets that match, and gives them a verdict: "drop", "accept" or "reject with tcp reset".
// It filters on input, because a drop on output is an error that the sender sees.
func (n *edgenet) rule(match, verdict string) *edgenetRule {
	n.t.Helper()
	r := &edgenetRule{net: n, chain: fmt.Sprint("inet edgenet rule", n.rules.Add(1))}
	n.run("nft", fmt.Sprintf("add chain %s { type filter hook input priority 0; }; add rule %[1]s %s counter %s", r.chain, match, verdict))
	return r
}

// packets is how many packets the rule has matched.
func (r *edgenetRule) packets() int {
	r.net.t.Helper()
	listed := r.net.run("nft", "list chain "+r.chain)
	found := regexp.MustCompile(`packets (\d+)`).FindStringSubmatch(listed)
	if found == nil {
		r.net.t.Fatalf("no counter in:\n%s", listed)
	}
	count, _ := strconv.Atoi(found[1])
	return count
}

// remove ends the rule. It fails the test if the rule never matched a packet.
func (r *edgenetRule) remove() {
	r.net.t.Helper()
	if r.packets() == 0 {
		r.net.t.Errorf("the fault did not land:\n%s", r.net.run("nft", "list chain "+r.chain))
	}
	r.net.run("nft", "flush chain "+r.chain)
}
