//go:build edges

package main

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/testnet"
	"fencepost/scripts/testkit/testtools"
)

// edgenetProgram is set in the child process of edgenetEnter, to the path of fencepost.
const edgenetProgram = "FENCEPOST_TEST_EDGENET"

// edgenet is the private network of a test that runs in a child process.
type edgenet struct {
	*testnet.Network
	t *testing.T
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
	return &edgenet{testnet.Here(t), t}
}

func edgenetRunChild(t *testing.T) {
	t.Helper()
	testnet.Need(t)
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

func (n *edgenet) run(program string, args ...string) { n.t.Helper(); n.Run(program, args...) }

func (n *edgenet) name(name string, addresses ...string) { n.Name(name, addresses...) }

type edgenetRule struct{ *testnet.Rule }

// drop silently drops the packets that an nftables expression matches.
func (n *edgenet) drop(match string) *edgenetRule { return &edgenetRule{n.Filter(match, "drop")} }

func (r *edgenetRule) remove() { r.Remove() }
