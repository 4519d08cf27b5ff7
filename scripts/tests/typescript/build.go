// Package typescript builds the TypeScript client for tests. Its own tests check the client from outside:
// its package, the examples of its page, and that it agrees with the Go client on when a job is due. Run them with
//
//	go test -tags suite ./scripts/tests/typescript
//
// They need Node 20 or newer, npm with a registry, and PostgreSQL.
package typescript

import (
	"os/exec"
	"path/filepath"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// Build compiles a copy of the client, and returns its directory. root is the repository's.
// The checkout stays as it is, so that several tests can build at once.
func Build(t *testing.T, root string) (dir string) {
	t.Helper()
	testtools.Need(t, "node", "npm", "tar")
	dir = t.TempDir()
	build := exec.CommandContext(t.Context(), "sh", "-ec", `
		tar -c --exclude=node_modules --exclude=dist . | tar -x --no-same-owner -C "$0"
		cd "$0"
		npm ci --prefer-offline --ignore-scripts
		npm run prepare`, dir)
	build.Dir = filepath.Join(root, "client/typescript")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the TypeScript client: %v\n%s", err, out)
	}
	return dir
}
