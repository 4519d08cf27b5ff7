//go:build orms

package databases

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"fencepost/guard"
)

// What only the TypeScript adapter has: callbacks, cursors, streams, and the async contexts of Node's pools.
// FENCEPOST_TEST_NODEJS lists further versions of Node, like a PATH of programs.
func TestORMAdapterForNodePostgres(t *testing.T) {
	t.Parallel()
	s := open(t, guard.Postgres)
	s.client(must(guard.Postgres.TakeoverTimeout(time.Second)), "")
	s.client("ALTER DATABASE postgres SET idle_in_transaction_session_timeout = 0", "")
	environment := append(ormTools().StartNode(t).Environ(), fmt.Sprint("TEST_POSTGRES_PORT=", s.port))

	for _, node := range append([]string{"node"}, filepath.SplitList(os.Getenv("FENCEPOST_TEST_NODEJS"))...) {
		dir := ormTools().NodeProject(t)
		ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
		cmd := exec.CommandContext(ctx, node, "--throw-deprecation", "--test-reporter=tap", "adapter.test.mjs")
		cmd.Dir = dir
		cmd.Env = environment
		out, err := cmd.CombinedOutput()
		cancel()
		if err != nil {
			t.Errorf("%s: %v\n%s", node, err, out)
		}
	}
}
