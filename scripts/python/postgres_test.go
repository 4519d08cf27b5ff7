//go:build python && linux

package python

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"fencepost/scripts/testtools"
)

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
		newShell(t).run("chown", "postgres", dir)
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
