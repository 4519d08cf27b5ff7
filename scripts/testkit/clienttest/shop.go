package clienttest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// Pay checks a command that pays order 7 in the database shop, under the lease payroll and the SQL guard.
// It starts PostgreSQL. The shell's environment has to lead to a cluster.
func (s *Shell) Pay(command ...string) {
	testtools.Need(s.T, "psql")
	program := testtools.Program(s.T)
	s.Env = append(s.Env, "PGUSER=postgres", "PGHOST="+startPostgres(s.T))
	s.Run("psql", "-c", "CREATE DATABASE shop")
	sql := func(statement string) []string { return []string{"psql", "-qtA", "shop", "-c", statement} }
	s.Run(sql("CREATE TABLE orders (id int PRIMARY KEY, state text); INSERT INTO orders VALUES (7, 'new')")...)
	s.Write("guard.sql", s.Run(program, "guard", "sql", "--dialect", "postgres", "--protect", "orders"))
	s.Run("psql", "-v", "ON_ERROR_STOP=1", "shop", "-f", "guard.sql")

	s.Expect("", command...)
	s.Expect("paid", sql("SELECT state FROM orders")...)

	// As if a successor had written.
	s.Run(sql(fmt.Sprintf("SELECT fencepost_guard('orders', 'payroll', %d); UPDATE orders SET state = 'sent'", int64(1)<<50))...)
	if out, err := s.Try(command...); err == nil || !strings.Contains(out, "stale_token") {
		s.T.Errorf("with an old token, the example printed %q and ended with %v, want stale_token", out, err)
	}
	s.Expect("sent", sql("SELECT state FROM orders")...)
	s.Run(program, "acquire", "payroll") // it was released
}

// startPostgres starts a server that has only a Unix socket, and returns the socket's directory.
func startPostgres(t *testing.T) string {
	t.Helper()
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(servers) == 0 {
		testtools.Missing(t, "needs PostgreSQL")
	}
	dir, err := os.MkdirTemp("", "postgres") // t.TempDir is too long for a socket, and closed to other users
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	var asOwner []string
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		asOwner = []string{"setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"}
		NewShell(t).Run("chown", "postgres", dir)
	}
	run := func(program string, args ...string) {
		t.Helper()
		line := append(append(asOwner, filepath.Join(filepath.Dir(servers[len(servers)-1]), program), "-D", dir+"/data"), args...)
		cmd := exec.Command(line[0], line[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
	}
	run("initdb", "-A", "trust", "-U", "postgres", "-E", "UTF8", "--no-sync")
	run("pg_ctl", "-l", dir+"/log", "-t", "300", "-o", "-k "+dir+" -c listen_addresses= -c fsync=off", "start")
	t.Cleanup(func() { run("pg_ctl", "-m", "immediate", "stop") })
	return dir
}
