package endtoend

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// awaitLogged waits until the process has logged text so many times, and fails if it ends first.
func awaitLogged(t *testing.T, p *nodes.Process, text string, times int) {
	t.Helper()
	poll.Eventually(t, "the log has "+text, func() bool {
		if !p.Running() {
			t.Fatalf("the process has ended: %v", p.ExitState())
		}
		return strings.Count(p.Logs(), text) >= times
	})
}

// systemctlReload runs the ExecReload of the shipped unit.
func systemctlReload(t *testing.T, n *nodes.Node) {
	t.Helper()
	unit, err := os.ReadFile("../../../deploy/fencepost.service")
	mustSucceed(t, err)
	line := regexp.MustCompile(`(?m)^ExecReload=(.*)$`).FindSubmatch(unit)
	if line == nil {
		t.Fatal("the unit has no ExecReload")
	}
	cmd := exec.Command("sh", "-c", string(line[1]))
	cmd.Env = []string{fmt.Sprint("MAINPID=", n.PID())}
	mustSucceed(t, cmd.Run())
}

func TestSIGHUPReloadsCertificatesAndPermissions(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, TLS: true, Permissions: true, Flags: []string{"--disk-bound", "2m"}})
	n := c.Nodes[0]

	ca, from, to := testca.New(t), time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	newCA, err := os.ReadFile(ca.Write(t.TempDir()))
	mustSucceed(t, err)
	mustSucceed(t, os.WriteFile(c.CAFile, newCA, 0o600))
	cert, _ := ca.Issue(c.Dir, "api-"+n.Name, from, to, "127.0.0.1")
	token, err := c.AddPrincipal("newcomer", "--read", "a/")
	mustSucceed(t, err)
	wantServed := func() {
		t.Helper()
		request, err := http.NewRequest(http.MethodGet, n.URL()+"/v1/leases?prefix=a/&consistency=stale", nil)
		mustSucceed(t, err)
		request.Header.Set("Authorization", "Bearer "+token)
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool(t, c.CAFile)}, DisableKeepAlives: true}
		response, err := transport.RoundTrip(request)
		mustSucceed(t, err)
		if a := nodes.ReadReply(response); a.Status != http.StatusOK {
			t.Fatalf("with the new CA and token: %s", a)
		}
	}
	systemctlReload(t, n)
	for _, use := range []string{"raft", "http", "permissions"} {
		awaitLogged(t, &n.Process, "reloaded: use="+use, 1)
	}
	wantServed()

	mustSucceed(t, os.WriteFile(cert, []byte("no certificate"), 0o600))
	mustSucceed(t, os.Remove(c.AuthFile))
	for times := 1; times <= 2; times++ { // each signal gets its answer
		mustSucceed(t, n.Signal(syscall.SIGHUP))
		for _, use := range []string{"http", "permissions"} {
			awaitLogged(t, &n.Process, "reloading failed: the last good version stays in use: use="+use, times)
		}
	}
	wantServed()
}

// The node reads its configuration from a named pipe, which holds up its start.
func TestSIGHUPDuringTheStartIsAnsweredLater(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "config")
	mustSucceed(t, syscall.Mkfifo(config, 0o600))
	n := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: []string{"--config", config}}).Nodes[0]
	mustSucceed(t, n.Start())
	var writer *os.File
	poll.Eventually(t, "the node opens its configuration", func() bool {
		writer, _ = os.OpenFile(config, os.O_WRONLY|syscall.O_NONBLOCK, 0) // it fails without a reader
		return writer != nil
	})
	mustSucceed(t, n.Signal(syscall.SIGHUP))
	_, err := writer.WriteString("server: {disk-bound: 2m}\n")
	mustSucceed(t, err)
	mustSucceed(t, writer.Close())
	awaitLogged(t, &n.Process, "SIGHUP: there are no certificates or permissions to reload", 1)
	mustSucceed(t, n.WaitReady(t.Context()))
}

func TestANodeOutlivesTheReaderOfItsLogAndOtherSignals(t *testing.T) {
	t.Parallel()
	n := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: []string{"--disk-bound", "2m"}}).Nodes[0]
	reader, writer, err := os.Pipe()
	mustSucceed(t, err)
	defer writer.Close()
	mustSucceed(t, reader.Close())
	n.Wrap = func(cmd *exec.Cmd) *exec.Cmd {
		cmd.Stderr = writer
		return cmd
	}
	mustSucceed(t, n.Start())
	mustSucceed(t, n.WaitReady(t.Context()))
	for _, s := range []syscall.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE, syscall.SIGALRM, syscall.SIGHUP} {
		mustSucceed(t, n.Signal(s))
		mustSucceed(t, n.WaitReady(t.Context()))
	}
	mustSucceed(t, n.Terminate())
	if state := n.ExitState(); !state.Success() {
		t.Errorf("the node ended with %v", state)
	}
}
