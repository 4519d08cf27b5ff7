// Package dbserver runs database servers in temporary directories, on loopback.
package dbserver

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
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/must"
)

// An Owner is the part of testing.TB that a server needs.
type Owner interface {
	Helper()
	Cleanup(func())
	Fatal(...any)
	Fatalf(string, ...any)
}

// The driver would log each connection that is cut.
func init() { mysql.SetLogger(&mysql.NopLogger{}) }

// A Server is a database of a test's own, in a temporary directory.
type Server struct {
	T       Owner
	Dialect guard.Dialect
	Dir     string
	Port    int // 0: there is no process, only a file
	Command []string
	cmd     *exec.Cmd
	exited  chan struct{}
}

// Drivers of database/sql, by dialect. SQLite's takes long to compile, so the packages that use it import it.
var Drivers = map[guard.Dialect]string{guard.Postgres: "pgx", guard.MariaDB: "mysql", guard.MySQL: "mysql", guard.SQLite: "sqlite"}

// IsMySQL is true for MariaDB, too.
func (s *Server) IsMySQL() bool { return s.Dialect == guard.MariaDB || s.Dialect == guard.MySQL }

// Open starts a database with the schema of the guard.
func Open(t *testing.T, d guard.Dialect) *Server {
	t.Helper()
	s := Start(t, d)
	s.Client(must.Get(d.Schema()), "shop")
	return s
}

// Start starts an empty database.
func Start(t testing.TB, d guard.Dialect) *Server {
	t.Helper()
	if err := Installed(d); err != nil {
		testtools.Missing(t, err.Error())
	}
	return StartFor(t, d)
}

// StartFor is Start for an owner that need not be a test.
func StartFor(t Owner, d guard.Dialect) *Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "fencepost-databases-") // short: it has to hold a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &Server{T: t, Dialect: d, Dir: dir}
	switch d {
	case guard.Postgres:
		bin := filepath.Dir(s.Program("postgres"))
		s.Port = s.reservePort()
		s.initialize("postgres", filepath.Join(bin, "initdb"), "-D", dir+"/data", "-A", "trust", "-U", "postgres", "-E", "UTF8", "--no-sync")
		s.Command = []string{filepath.Join(bin, "postgres"), "-D", dir + "/data", "-p", strconv.Itoa(s.Port), "-k", dir, "-c", "listen_addresses=127.0.0.1", "-c", "fsync=off", "-c", "max_connections=300", "-c", "idle_in_transaction_session_timeout=500"}
	case guard.MariaDB:
		s.Port = s.reservePort()
		tmpdir := "--tmpdir=" + dir // a server that starts deletes all temporary tables there, also those of other servers
		s.initialize("mysql", s.Program("mariadb-install-db"), "--no-defaults", tmpdir, "--datadir="+dir+"/data", "--auth-root-authentication-method=normal", "--skip-test-db", "--innodb-log-file-size=16M")
		s.Command = []string{s.Program("mariadbd"), "--no-defaults", tmpdir, "--datadir=" + dir + "/data", "--port=" + strconv.Itoa(s.Port), "--socket=" + dir + "/sql", "--bind-address=127.0.0.1", "--innodb-flush-log-at-trx-commit=2", "--idle-transaction-timeout=1", "--innodb-log-file-size=16M", "--max-connections=300", "--log-bin=binlog", "--skip-name-resolve"}
	case guard.MySQL:
		s.Port = s.reservePort()
		s.Command = []string{s.Program("mysqld"), "--no-defaults", "--tmpdir=" + dir, "--datadir=" + dir + "/data", "--innodb-flush-log-at-trx-commit=2", "--loose-innodb-redo-log-capacity=16M", "--innodb-doublewrite=off"}
		s.initialize("mysql", append(s.Command, "--initialize-insecure")...)
		s.Command = append(s.Command, "--port="+strconv.Itoa(s.Port), "--socket="+dir+"/sql", "--bind-address=127.0.0.1", "--mysqlx=off", "--log-bin=binlog", "--sync-binlog=0", "--max-connections=300", "--local-infile")
	}
	s.Run()
	t.Cleanup(s.Kill)
	if s.IsMySQL() {
		s.Client("CREATE DATABASE shop", "")
	}
	return s
}

func (s *Server) reservePort() int {
	port, release, err := nodes.ReservePorts(0)
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(release)
	return port
}

// as is a command that runs as the database's own user: the servers refuse to run as root.
func (s *Server) as(name string, command ...string) *exec.Cmd {
	s.T.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = s.Dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 {
		return cmd
	}
	u, err := user.Lookup(name)
	if err != nil {
		s.T.Fatal(err)
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	if err := os.Chown(s.Dir, uid, gid); err != nil {
		s.T.Fatal(err)
	}
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return cmd
}

func (s *Server) must(cmd *exec.Cmd) {
	s.T.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		s.T.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// Run starts the server, and waits until it answers.
func (s *Server) Run() {
	s.T.Helper()
	if s.Port == 0 {
		return
	}
	db := s.OpenDB(s.Port)
	defer db.Close()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); {
		name := "postgres"
		if s.IsMySQL() {
			name = "mysql"
		}
		s.cmd = s.as(name, s.Command...)
		log, err := os.OpenFile(s.Dir+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			s.T.Fatal(err)
		}
		s.cmd.Stdout, s.cmd.Stderr = log, log
		exited := make(chan struct{})
		s.exited = exited
		if err := s.cmd.Start(); err != nil {
			s.T.Fatal(err)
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
	text, _ := os.ReadFile(s.Dir + ".log")
	s.T.Fatalf("%s does not start: %s", s.Dialect, text)
}

// Kill ends the server with signal 9.
func (s *Server) Kill() {
	os.Remove(s.Dir + ".log")
	if s.cmd == nil {
		return
	}
	s.cmd.Process.Kill() // it fails only if it has ended
	<-s.exited
}

// Source is how database/sql finds the server, at its own port or at that of a proxy.
func (s *Server) Source(port int) string {
	switch s.Dialect {
	case guard.Postgres:
		return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable&connect_timeout=5", port)
	case guard.MariaDB, guard.MySQL:
		return fmt.Sprintf("root@tcp(127.0.0.1:%d)/shop?timeout=5s", port)
	}
	return "file:" + s.Dir + "/shop?_pragma=busy_timeout(60000)&_pragma=journal_mode(wal)"
}

func (s *Server) OpenDB(port int) *sql.DB {
	s.T.Helper()
	source := s.Source(port)
	if s.IsMySQL() && s.cmd == nil {
		source = strings.Replace(source, "/shop", "/", 1) // which is not there yet
	}
	db, err := sql.Open(Drivers[s.Dialect], source)
	if err != nil {
		s.T.Fatal(err)
	}
	return db
}

// Client runs SQL with the database's own command line, as people do. PostgreSQL has only one database.
func (s *Server) Client(text, database string) string {
	s.T.Helper()
	user := "root"
	if s.Dialect == guard.Postgres {
		user, database = "postgres", "postgres"
	}
	out, err := s.Pipe(user, database, text, map[guard.Dialect][]string{guard.Postgres: {"-v", "ON_ERROR_STOP=1"}, guard.SQLite: {"-bail"}}[s.Dialect]...)
	if err != nil {
		s.T.Fatalf("%s: %v\n%s", s.Dialect, err, out)
	}
	return out
}

// Pipe feeds text to the database's command line, which has no flags about errors unless they are given.
func (s *Server) Pipe(user, database, text string, flags ...string) (string, error) {
	port := strconv.Itoa(s.Port)
	var cmd *exec.Cmd
	switch s.Dialect {
	case guard.Postgres:
		cmd = exec.Command(s.Program("psql"), append(flags, "-h", "127.0.0.1", "-p", port, "-U", user, "-qX", database)...)
	case guard.MariaDB:
		cmd = exec.Command(s.Program("mariadb"), "--no-defaults", "-h", "127.0.0.1", "-P", port, "-u", user, database)
	case guard.MySQL:
		cmd = exec.Command(s.Program("mysql"), "--no-defaults", "-h", "127.0.0.1", "-P", port, "-u", user, "--database="+database)
	case guard.SQLite:
		cmd = exec.Command("sqlite3", append(flags, s.Dir+"/"+database)...)
	}
	cmd.Stdin = strings.NewReader(text)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// Bouncer starts PgBouncer in transaction mode before the server, and returns its port.
func (s *Server) Bouncer(t *testing.T, users ...string) int {
	s.T.Helper()
	return s.BouncerWith(t, "", users...)
}

// BouncerWith is Bouncer with one more line in its configuration.
func (s *Server) BouncerWith(t *testing.T, setting string, users ...string) int {
	s.T.Helper()
	testtools.Need(t, "/usr/sbin/pgbouncer")
	port := s.reservePort()
	for name, text := range map[string]string{
		"users": `"` + strings.Join(users, "\" \"\"\n\"") + "\" \"\"\n",
		"bouncer.ini": fmt.Sprintf("[databases]\n* = host=127.0.0.1 port=%d\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = %d\nunix_socket_dir =\n"+
			"auth_type = trust\nauth_file = users\npool_mode = transaction\ndefault_pool_size = 100\nmax_client_conn = 300\n%s\n", s.Port, port, setting),
	} {
		if err := os.WriteFile(filepath.Join(s.Dir, name), []byte(text), 0o644); err != nil {
			s.T.Fatal(err)
		}
	}
	cmd := s.as("postgres", "/usr/sbin/pgbouncer", "bouncer.ini")
	if err := cmd.Start(); err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	poll.Eventually(t, "PgBouncer listens", func() bool {
		c, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		return err == nil && c.Close() == nil
	})
	return port
}

// Patience ends a test that hangs.
const Patience = 2 * time.Minute

// Each runs a test with every database.
func Each(t *testing.T, test func(*testing.T, *Server)) { Some(t, guard.Dialects(), test) }

func Some(t *testing.T, dialects []guard.Dialect, test func(*testing.T, *Server)) {
	for _, d := range dialects {
		t.Run(string(d), func(t *testing.T) { test(t, Open(t, d)) })
	}
}

// Count is a number that the database is asked for. It may be away for a while.
func (s *Server) Count(ctx context.Context, db *sql.DB, query string) (n int) {
	s.T.Helper()
	var err error
	for ctx.Err() == nil {
		if err = db.QueryRowContext(ctx, query).Scan(&n); err == nil {
			return n
		}
		time.Sleep(20 * time.Millisecond)
	}
	s.T.Fatal(errors.Join(err, context.Cause(ctx)))
	return 0
}

// OpenOutbox is a new outbox in the database.
func OpenOutbox(t *testing.T, s *Server) outbox.Outbox {
	t.Helper()
	schema, err := outbox.Schema(s.Dialect)
	if err != nil {
		t.Fatal(err)
	}
	s.Client(schema, "shop")
	db := s.OpenDB(s.Port)
	t.Cleanup(func() { db.Close() })
	return outbox.Outbox{DB: guard.DB{SQL: db, Dialect: s.Dialect}}
}
