package orms

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/must"
)

// GoComparison runs the tests that compare Go's adapters with the unfenced pools. They are in the module that has GORM.
func GoComparison(t *testing.T, tools *Tools, server *Server) {
	database := server.newDatabase(t, tools, patient).name
	if server.Dialect == guard.Postgres {
		server.createForeignGuard(t, database+"_foreign")
	}
	build := fmt.Sprintf(`go test -C "$ROOT/%sgo/comparison" -c -buildvcs=false -ldflags=-w -o "$PWD/test"`, runners)
	dir := tools.fill(t, filepath.Join(tools.dir, "comparison"), build)
	cmd := exec.CommandContext(t.Context(), filepath.Join(dir, "test"), "-test.v", "-test.timeout=20m", "-test.parallel=4")
	cmd.Env = append(os.Environ(), fmt.Sprint("FENCEPOST_TEST_DIALECT=", server.Dialect), fmt.Sprint("FENCEPOST_TEST_PORT=", server.Port))
	cmd.Env = append(cmd.Env, "FENCEPOST_TEST_DATABASE="+database)
	output, err := cmd.CombinedOutput()
	t.Logf("%s", output)
	if err != nil {
		t.Fatal(err)
	}
}

// createForeignGuard makes a database whose guard belongs to a role that may end nobody else's session.
func (s *Server) createForeignGuard(t *testing.T, name string) {
	s.administer(t, fmt.Sprintf("CREATE ROLE %s LOGIN; CREATE DATABASE %[1]s OWNER %[1]s; ALTER DATABASE %[1]s SET idle_in_transaction_session_timeout = 0", name))
	s.run(t, name, name, s.Dialect.Script(must.Get(s.Dialect.Schema())+must.Get(s.Dialect.TakeoverTimeout(10*time.Second))))
}
