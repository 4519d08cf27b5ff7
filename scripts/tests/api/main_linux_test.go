//go:build suite

package api

import (
	"os"
	"path/filepath"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

// documentPath is the OpenAPI document, which the nodes also serve.
func documentPath(t *testing.T) string {
	return filepath.Join(checkout.Root(t), "httpapi", "openapi.json")
}

// startSecureCluster starts nodes with TLS and permissions.
func startSecureCluster(t *testing.T, count int) *nodes.TestCluster {
	config := nodes.Config{Program: testtools.Program(t), Count: count, Flags: nodes.StableFlags(), TLS: true, Permissions: true}
	return nodes.Start(t, config)
}

// shellInCopyOf runs programs in a copy of a directory, with the machine's settings for pip and npm.
func shellInCopyOf(t *testing.T, dir string) *clienttest.Shell {
	t.Helper()
	shell := &clienttest.Shell{T: t, Dir: t.TempDir(), Env: os.Environ()}
	if err := os.CopyFS(shell.Dir, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return shell
}
