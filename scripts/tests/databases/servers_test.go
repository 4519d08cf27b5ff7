package databases

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// A server is a database of a test's own, in a temporary directory.
type server struct {
	t       testing.TB
	dialect guard.Dialect
	dir     string
	port    int // 0: there is no process, only a file
	start   []string
	cmd     *exec.Cmd
	exited  chan struct{}
}

// drivers of database/sql, by dialect.
var drivers = map[guard.Dialect]string{guard.Postgres: "pgx", guard.MariaDB: "mysql", guard.MySQL: "mysql", guard.SQLite: "sqlite"}

// installed finds a program that belongs to a database server.
func installed(t testing.TB, what, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(pattern)
	if err != nil {
		t.Fatal(err)
	}
	if len(found) == 0 {
		t.Fatalf("%s is not installed: there is no %s", what, pattern)
	}
	return found[len(found)-1]
}

// databaseProgram finds a program of a database. To test another version than the machine's, set
// FENCEPOST_TEST_POSTGRES, FENCEPOST_TEST_MARIADB or FENCEPOST_TEST_MYSQL to the directory with its programs.
func databaseProgram(t testing.TB, d guard.Dialect, name string) string {
	t.Helper()
	if dir := os.Getenv("FENCEPOST_TEST_" + strings.ToUpper(string(d))); dir != "" {
		return installed(t, string(d), filepath.Join(dir, name))
	}
	switch d {
	case guard.Postgres:
		return installed(t, "PostgreSQL", "/usr/lib/postgresql/*/bin/"+name)
	case guard.MariaDB:
		return installed(t, "MariaDB", "/usr/*bin/"+name)
	}
	return mysqlProgram(t, name)
}

// mysqlProgram is a program of MySQL. MariaDB installs programs of the same names, so it looks
// through the PATH for the directory with MySQL's own mysqld.
func mysqlProgram(t testing.TB, name string) string {
	t.Helper()
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		mysqld, err := filepath.EvalSymlinks(filepath.Join(dir, "mysqld"))
		if err == nil && filepath.Base(mysqld) != "mariadbd" {
			return filepath.Join(dir, name)
		}
	}
	t.Fatal("MySQL is not installed: add the directory with its mysqld and mysql to the end of PATH")
	return ""
}

// isMySQL is true for MariaDB, too.
func (s *server) isMySQL() bool { return s.dialect == guard.MariaDB || s.dialect == guard.MySQL }

// open starts a database with the schema of the guard.
func open(t *testing.T, d guard.Dialect) *server {
	t.Helper()
	s := start(t, d)
	s.client(must(d.Schema()), "shop")
	return s
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// start starts an empty database.
func start(t testing.TB, d guard.Dialect) *server {
	t.Helper()
	if d != guard.SQLite && !testtools.All() {
		t.Skip("'make databases' runs it")
	}
	dir, err := os.MkdirTemp("", "fencepost-databases-") // short: it has to hold a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &server{t: t, dialect: d, dir: dir}
	switch d {
	case guard.Postgres:
		bin := filepath.Dir(databaseProgram(t, d, "postgres"))
		s.port = testtools.Ports(t, 1)[0]
		s.initialize("postgres", filepath.Join(bin, "initdb"), "-D", dir+"/data", "-A", "trust", "-U", "postgres", "-E", "UTF8", "--no-sync")
		s.start = []string{filepath.Join(bin, "postgres"), "-D", dir + "/data", "-p", strconv.Itoa(s.port), "-k", dir, "-c", "listen_addresses=127.0.0.1", "-c", "fsync=off", "-c", "max_connections=300", "-c", "idle_in_transaction_session_timeout=500"}
	case guard.MariaDB:
		s.port = testtools.Ports(t, 1)[0]
		tmpdir := "--tmpdir=" + dir // a server that starts deletes all temporary tables there, also those of other servers
		s.initialize("mysql", databaseProgram(t, d, "mariadb-install-db"), "--no-defaults", tmpdir, "--datadir="+dir+"/data", "--auth-root-authentication-method=normal", "--skip-test-db", "--innodb-log-file-size=16M")
		s.start = []string{databaseProgram(t, d, "mariadbd"), "--no-defaults", tmpdir, "--datadir=" + dir + "/data", "--port=" + strconv.Itoa(s.port), "--socket=" + dir + "/sql", "--bind-address=127.0.0.1", "--innodb-flush-log-at-trx-commit=2", "--idle-transaction-timeout=1", "--innodb-log-file-size=16M", "--max-connections=300", "--log-bin=binlog", "--skip-name-resolve"}
	case guard.MySQL:
		s.port = testtools.Ports(t, 1)[0]
		s.start = []string{databaseProgram(t, d, "mysqld"), "--no-defaults", "--tmpdir=" + dir, "--datadir=" + dir + "/data", "--innodb-flush-log-at-trx-commit=2", "--loose-innodb-redo-log-capacity=16M", "--innodb-doublewrite=off"}
		s.initialize("mysql", append(s.start, "--initialize-insecure")...)
		s.start = append(s.start, "--port="+strconv.Itoa(s.port), "--socket="+dir+"/sql", "--bind-address=127.0.0.1", "--mysqlx=off", "--log-bin=binlog", "--sync-binlog=0", "--max-connections=300", "--local-infile")
	case guard.SQLite:
		testtools.Need(t, "sqlite3")
	}
	s.run()
	t.Cleanup(s.kill)
	if s.isMySQL() {
		s.client("CREATE DATABASE shop", "")
	}
	return s
}

// templates keeps one fresh data directory of each dialect, since copying is faster than initializing.
var templates struct {
	sync.Mutex
	dir string
}

// initialize makes the data directory.
func (s *server) initialize(user string, command ...string) {
	s.t.Helper()
	templates.Lock()
	defer templates.Unlock()
	template := filepath.Join(templates.dir, string(s.dialect))
	if _, err := os.Stat(template); err == nil {
		s.must(exec.Command("cp", "-a", template, s.dir+"/data"))
		return
	}
	s.must(s.as(user, command...))
	s.must(exec.Command("cp", "-a", s.dir+"/data", template))
}

// as is a command that runs as the database's own user: the servers refuse to run as root.
func (s *server) as(name string, command ...string) *exec.Cmd {
	s.t.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = s.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 {
		return cmd
	}
	u, err := user.Lookup(name)
	if err != nil {
		s.t.Fatal(err)
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	if err := os.Chown(s.dir, uid, gid); err != nil {
		s.t.Fatal(err)
	}
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return cmd
}

func (s *server) must(cmd *exec.Cmd) {
	s.t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// run starts the server, and waits until it answers.
func (s *server) run() {
	s.t.Helper()
	if s.port == 0 {
		return
	}
	db := s.db(s.port)
	defer db.Close()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		name := "postgres"
		if s.isMySQL() {
			name = "mysql"
		}
		s.cmd = s.as(name, s.start...)
		log, err := os.OpenFile(s.dir+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			s.t.Fatal(err)
		}
		s.cmd.Stdout, s.cmd.Stderr = log, log
		exited := make(chan struct{})
		s.exited = exited
		if err := s.cmd.Start(); err != nil {
			s.t.Fatal(err)
		}
		go func() { s.cmd.Wait(); log.Close(); close(exited) }()
		for {
			if db.Ping() == nil {
				return
			}
			select {
			case <-exited: // after a kill, its former processes may still be there for a moment
			case <-time.After(20 * time.Millisecond):
				continue
			}
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	text, _ := os.ReadFile(s.dir + ".log")
	s.t.Fatalf("%s does not start: %s", s.dialect, text)
}

// kill ends the server with signal 9.
func (s *server) kill() {
	os.Remove(s.dir + ".log")
	if s.cmd == nil {
		return
	}
	s.cmd.Process.Kill() // it fails only if it has ended
	<-s.exited
}

// source is how database/sql finds the server, at its own port or at that of a proxy.
func (s *server) source(port int) string {
	switch s.dialect {
	case guard.Postgres:
		return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable&connect_timeout=5", port)
	case guard.MariaDB, guard.MySQL:
		return fmt.Sprintf("root@tcp(127.0.0.1:%d)/shop?timeout=5s", port)
	}
	return "file:" + s.dir + "/shop?_pragma=busy_timeout(60000)&_pragma=journal_mode(wal)"
}

func (s *server) db(port int) *sql.DB {
	s.t.Helper()
	source := s.source(port)
	if s.isMySQL() && s.cmd == nil {
		source = strings.Replace(source, "/shop", "/", 1) // which is not there yet
	}
	db, err := sql.Open(drivers[s.dialect], source)
	if err != nil {
		s.t.Fatal(err)
	}
	return db
}

// client runs SQL with the database's own command line, as people do. PostgreSQL has only one database.
func (s *server) client(text, database string) string {
	s.t.Helper()
	user := "root"
	if s.dialect == guard.Postgres {
		user, database = "postgres", "postgres"
	}
	out, err := s.pipe(user, database, text, map[guard.Dialect][]string{guard.Postgres: {"-v", "ON_ERROR_STOP=1"}, guard.SQLite: {"-bail"}}[s.dialect]...)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", s.dialect, err, out)
	}
	return out
}

// pipe feeds text to the database's command line, which has no flags about errors unless they are given.
func (s *server) pipe(user, database, text string, flags ...string) (string, error) {
	port := strconv.Itoa(s.port)
	var cmd *exec.Cmd
	switch s.dialect {
	case guard.Postgres:
		cmd = exec.Command(databaseProgram(s.t, s.dialect, "psql"), append(flags, "-h", "127.0.0.1", "-p", port, "-U", user, "-qX", database)...)
	case guard.MariaDB:
		cmd = exec.Command(databaseProgram(s.t, s.dialect, "mariadb"), "--no-defaults", "-h", "127.0.0.1", "-P", port, "-u", user, database)
	case guard.MySQL:
		cmd = exec.Command(databaseProgram(s.t, s.dialect, "mysql"), "--no-defaults", "-h", "127.0.0.1", "-P", port, "-u", user, "--database="+database)
	case guard.SQLite:
		cmd = exec.Command("sqlite3", append(flags, s.dir+"/"+database)...)
	}
	cmd.Stdin = strings.NewReader(text)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// bouncer starts PgBouncer in transaction mode before the server, and returns its port.
func (s *server) bouncer(users ...string) int {
	s.t.Helper()
	port := testtools.Ports(s.t, 1)[0]
	for name, text := range map[string]string{
		"users": `"` + strings.Join(users, "\" \"\"\n\"") + "\" \"\"\n",
		"bouncer.ini": fmt.Sprintf("[databases]\n* = host=127.0.0.1 port=%d\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = %d\nunix_socket_dir =\n"+
			"auth_type = trust\nauth_file = users\npool_mode = transaction\ndefault_pool_size = 100\nmax_client_conn = 300\n", s.port, port),
	} {
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644); err != nil {
			s.t.Fatal(err)
		}
	}
	cmd := s.as("postgres", installed(s.t, "PgBouncer", "/usr/sbin/pgbouncer"), "bouncer.ini")
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	poll.Eventually(s.t, "PgBouncer listens", func() bool {
		c, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		return err == nil && c.Close() == nil
	})
	return port
}

// patience ends a test that hangs.
const patience = 2 * time.Minute

// each runs a test with every database.
func each(t *testing.T, test func(*testing.T, *server)) { some(t, guard.Dialects(), test) }

func some(t *testing.T, dialects []guard.Dialect, test func(*testing.T, *server)) {
	for _, d := range dialects {
		t.Run(string(d), func(t *testing.T) { test(t, open(t, d)) })
	}
}

// count is a number that the database is asked for. It may be away for a while.
func (s *server) count(ctx context.Context, db *sql.DB, query string) (n int) {
	s.t.Helper()
	var err error
	for ctx.Err() == nil {
		if err = db.QueryRowContext(ctx, query).Scan(&n); err == nil {
			return n
		}
		time.Sleep(20 * time.Millisecond)
	}
	s.t.Fatal(errors.Join(err, context.Cause(ctx)))
	return 0
}
