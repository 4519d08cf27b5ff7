// Package typescript builds the TypeScript client for tests. Its own tests check the client from outside:
// its package, the examples of its page, and that it agrees with the Go client on when a job is due. Run them with
//
//	go test -tags suite ./scripts/tests/typescript
//
// They need Node.js 26, npm with a registry, and PostgreSQL.
package typescript

import (
	"os/exec"
	"path/filepath"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testtools"
)

// Build returns a directory with a compiled copy of the client. root is the repository's.
func Build(t *testing.T, root string) (dir string) {
	t.Helper()
	testtools.Need(t, "node", "npm", "tar")
	dir = t.TempDir()
	build := exec.CommandContext(t.Context(), filepath.Join(checkout.Root(t), "scripts/test-typescript.sh"), root, dir)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the TypeScript client: %v\n%s", err, out)
	}
	return dir
}
