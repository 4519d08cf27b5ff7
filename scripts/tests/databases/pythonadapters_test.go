//go:build orms

package databases

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"fencepost/guard"
)

// What only Python's ORMs and drivers have, such as on_commit, COPY and fork, is tested in Python.
func TestORMFeaturesOfPython(t *testing.T) {
	drivers := map[guard.Dialect][][2]string{ // a blocking one, and one for asyncio
		guard.Postgres: {{"psycopg", "asyncpg"}, {"psycopg2", "psycopg"}},
		guard.MariaDB:  {{"pymysql", "aiomysql"}},
		guard.MySQL:    {{"pymysql", "asyncmy"}},
	}
	for _, d := range ormDialects {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := start(t, d)
			switch d { // a stall must not end a session
			case guard.Postgres:
				s.client("ALTER DATABASE postgres SET idle_in_transaction_session_timeout = 0", "")
			case guard.MariaDB:
				s.client("SET GLOBAL idle_transaction_timeout = 0, connect_timeout = 120", "shop")
			case guard.MySQL:
				s.client("SET GLOBAL connect_timeout = 120", "shop")
			}
			s.client(d.Script(must(d.Schema()), must(d.TakeoverTimeout(time.Second))), "shop")
			for _, pair := range drivers[d] {
				cmd := exec.CommandContext(t.Context(), ormTools().Python(t), "-B", "-m", "unittest", "test_features")
				cmd.Dir = "testdata/orms/python"
				cmd.Env = append(os.Environ(), "PYTHONPATH="+must(filepath.Abs("../../../client/python")), "FENCEPOST_BIN="+ormTools().Program(t),
					"DIALECT="+string(d), fmt.Sprint("PORT=", s.port), "PYTHON_DRIVER="+pair[0], "PYTHON_ASYNC_DRIVER="+pair[1])
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Errorf("with %v: %v\n%s", pair, err, out)
				}
			}
		})
	}
}
