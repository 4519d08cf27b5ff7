// Package testpostgres gives a test its own PostgreSQL server, through scripts/test-database.sh.
package testpostgres

import (
	"bufio"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testtools"
)

// notInstalled is the script's exit code if it finds no server.
const notInstalled = 3

// Start runs a server until the test ends, and returns the superuser's URL of an empty database.
// As in a new installation, its transactions may idle without a limit.
func Start(t *testing.T) string {
	t.Helper()
	cmd := exec.Command(filepath.Join(checkout.Root(t), "scripts/test-database.sh"), "postgres")
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		failure := cmd.Wait()
		if cmd.ProcessState.ExitCode() == notInstalled {
			testtools.Missing(t, "needs PostgreSQL")
		}
		t.Fatalf("starting PostgreSQL: %v", failure)
	}
	t.Cleanup(func() {
		stdin.Close()
		cmd.Wait()
	})

	server, err := url.Parse(strings.TrimSpace(line))
	if err != nil {
		t.Fatal(err)
	}
	server.Path = "/postgres"
	server.RawQuery = "sslmode=disable&options=" + url.QueryEscape("--idle_in_transaction_session_timeout=0")
	return server.String()
}
