//go:build edges

package edges

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testnet"
	"fencepost/scripts/testkit/testtools"
)

// programVariable is set in the child process of enterNetwork, to the path of fencepost.
const programVariable = "FENCEPOST_TEST_EDGENET"

// privateNetwork is the private network of a test that runs in a child process.
type privateNetwork struct {
	*testnet.Network
	t *testing.T
}

// enterNetwork runs the calling test or subtest again, in a child process with network and mount
// namespaces of its own. It returns the network in the child, and nil in the parent once the child has ended:
//
//	t.Parallel()
//	net := enterNetwork(t)
//	if net == nil {
//		return
//	}
func enterNetwork(t *testing.T) *privateNetwork {
	t.Helper()
	program := os.Getenv(programVariable)
	if program == "" {
		runInNamespaces(t)
		return nil
	}
	testtools.UseProgram(program)
	return &privateNetwork{testnet.Here(t), t}
}

func runInNamespaces(t *testing.T) {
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
	cmd.Env = append(cmd.Env, programVariable+"="+testtools.Program(t))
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

// apiPort is the API port of all nodes that privateNetwork.cluster starts.
const apiPort = "7001"

// apiHost is the address of the node with this index: 127.0.1.1, 127.0.1.2 and so on.
func apiHost(i int) string { return fmt.Sprint("127.0.1.", i+1) }

// cluster starts nodes with an API address for each and one port for all, as behind one DNS name.
// Raft stays on 127.0.0.1.
func (n *privateNetwork) cluster(count int, flags ...string) *nodes.TestCluster {
	n.t.Helper()
	c := nodes.Prepare(n.t, nodes.Config{Program: testtools.Program(n.t), Count: count, Flags: flags})
	for i, node := range c.Nodes {
		node.HTTP = apiHost(i) + ":" + apiPort
	}
	for _, node := range c.Nodes {
		node.SetPeers(c.URLs())
	}
	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	return c
}
