package fence

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/orms"
)

// eachVersion runs a test with the versions that have login triggers.
func eachVersion(t *testing.T, test func(t *testing.T, bin string)) {
	t.Parallel()
	for _, version := range orms.LoginFenceVersions() {
		t.Run(version, func(t *testing.T) { test(t, tools.Postgres(t, version)) })
	}
}

// A database is one of a server, with a node and the environment of the login jobs.
// Its lease has its name, for which "@@" stands in SQL and commands.
type database struct {
	t             testing.TB
	server        *dbserver.Server
	cluster       *nodes.TestCluster
	name          string
	env           []string
	administrator string // the login that runs set-ups
}

// onServer returns the server's database postgres.
func onServer(t testing.TB, server *dbserver.Server) database {
	cluster := nodes.Start(t, nodes.Config{Program: tools.Program(t), Count: 1})
	path := strings.Join([]string{filepath.Dir(cluster.Program), filepath.Dir(server.Command[0]), os.Getenv("PATH")}, ":")
	return database{t: t, cluster: cluster, name: "postgres", administrator: "postgres", env: []string{
		"PATH=" + path, "HOME=" + t.TempDir(), "PGHOST=127.0.0.1", "PGUSER=jobs",
		"FENCEPOST_ENDPOINTS=" + cluster.Endpoints(), "FENCEPOST_TIMEOUT=2m", "FENCEPOST_TTL=10m",
	}}.on(server)
}

// startWithRoles starts a server. The tables belong to shop, and jobs and web act as that role.
func startWithRoles(t testing.TB, bin string, flags ...string) database {
	d := onServer(t, dbserver.StartPostgres(t, bin, flags...))
	d.admin(`CREATE ROLE shop LOGIN; CREATE ROLE jobs LOGIN IN ROLE shop; CREATE ROLE web LOGIN IN ROLE shop;
		ALTER ROLE jobs SET role = shop; CREATE ROLE secret LOGIN PASSWORD 'hush' IN ROLE shop`)
	return d
}

var databaseCount atomic.Int64

// create returns a new database on the same server, with the empty table orders.
func (d database) create(t testing.TB) database {
	d.t = t
	name := fmt.Sprint("shop", databaseCount.Add(1))
	d.admin("CREATE DATABASE " + name + " OWNER shop")
	d.name = name
	d.admin("SET ROLE shop; CREATE TABLE orders (n bigint)")
	return d.with("PGDATABASE=" + name)
}

func (d database) with(variables ...string) database {
	d.env = slices.Concat(d.env, variables)
	return d
}

func (d database) as(login string) database { return d.with("PGUSER=" + login) }

func (d database) asAdmin() database { return d.as(d.administrator) }

func (d database) on(server *dbserver.Server) database {
	d.server = server
	return d.with(fmt.Sprint("PGPORT=", server.Port))
}

func (d database) expand(text string) string { return strings.ReplaceAll(text, "@@", d.name) }

func (d database) shell(script string) (string, error) {
	ctx, cancel := context.WithTimeout(d.t.Context(), 5*dbserver.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-ec", "cd\n"+d.expand(script))
	cmd.Env = d.env
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run returns the output of a script that must succeed.
func (d database) run(script string) string {
	d.t.Helper()
	out, err := d.shell(script)
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// fails returns the output of a script that must fail with this text.
func (d database) fails(script, text string) string {
	d.t.Helper()
	out, err := d.shell(script)
	if err == nil || !strings.Contains(out, text) {
		d.t.Fatalf("%s: got %v and %q, want a failure with %q", script, err, out, text)
	}
	return out
}

func (d database) equal(got, want string) {
	d.t.Helper()
	if got != want {
		d.t.Fatalf("got %q, want %q", got, want)
	}
}

func (d database) contains(got string, parts ...string) {
	d.t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			d.t.Fatalf("got %q, want it to contain %q", got, part)
		}
	}
}

func inBackground(work func() error) <-chan error {
	outcome := make(chan error, 1)
	go func() { outcome <- work() }()
	return outcome
}

// plainSetUp returns the SQL for a migration.
func (d database) plainSetUp(flags string) string {
	d.t.Helper()
	return d.run("fencepost guard sql --dialect postgres --plain " + flags)
}

func setUp(flags string) string {
	return "fencepost guard sql --dialect postgres " + flags + " | psql -q"
}

func (d database) protect() database {
	d.t.Helper()
	d.awaitNoSession("jobs")
	d.asAdmin().run(setUp("--protect-login jobs=@@"))
	return d
}

func (d database) awaitNoSession(login string) {
	d.t.Helper()
	d.await("SELECT count(*) = 0 FROM pg_stat_activity WHERE datname = '@@' AND usename = '" + login + "'")
}

const (
	fenced = "fencepost lock @@ --quiet --fence-login -- "
	insert = "psql -qc 'INSERT INTO orders VALUES (1)'"
	// asLock is the options of lock's own session.
	asLock = "-c fencepost.lease=@@ -c fencepost.lock=connecting"
)

// takeOver runs an empty job, and returns its PGOPTIONS.
func (d database) takeOver() string {
	d.t.Helper()
	return d.run(fenced + "printenv PGOPTIONS")
}

func withToken(token any) string {
	return fmt.Sprint("-c fencepost.lease=@@ -c fencepost.token=", token)
}

func (d database) start(flags, script string) *cli.Lock {
	args := append(strings.Fields(d.name+" "+flags), "--", "sh", "-ec", script)
	return cli.StartLock(d.t, d.cluster.Program, d.env, args...)
}

// expire ends the lease behind its holder's back.
func (d database) expire() {
	lease := d.cluster.Nodes[0].Do("GET", "/v1/leases/"+d.name, "")
	d.equal(fmt.Sprint(lease.Body["held"]), "true")
	d.cluster.API.Release(d.name, lease.Number("token"))
}

// wantNoStart checks that lock records a failed start, which uses up no period, and returns its error.
func (d database) wantNoStart(text string) string {
	d.t.Helper()
	args := strings.Fields(d.name + " --fence-login --once-for tonight --at-most-once --conflict-exit-code 0 -- echo started")
	l := cli.StartLock(d.t, testtools.PatientProgram(d.t), d.env, args...)
	l.WantExit(cli.ExitNotAcquired)
	if len(l.Written()) > 0 || !strings.Contains(l.Stderr.String(), text) {
		d.t.Fatalf("the job printed %q, and lock %q; want nothing, and %q", l.Written(), l.Stderr, text)
	}
	d.contains(d.run("fencepost kv get @@/once"), `"state":"trying","not_started":"fence failed"`)
	return l.Stderr.String()
}

// wantRepair checks that lock refuses with a command after which it works.
func (d database) wantRepair(text string) {
	d.t.Helper()
	command := regexp.MustCompile(`(fencepost guard sql|ALTER ROLE|ROLLBACK|UPDATE) .*`).FindString(d.wantNoStart(text))
	d.awaitNoSession("jobs")
	if strings.HasPrefix(command, "fencepost") {
		d.asAdmin().run(command)
	} else {
		d.admin(command)
	}
	d.run(fenced + insert)
}

// A session is an open connection. It is closed when the test ends.
type session struct {
	*pgconn.PgConn
	d database
}

func (d database) dial(login, options string) (session, error) {
	ctx, cancel := context.WithTimeout(d.t.Context(), dbserver.Patience)
	defer cancel()
	const source = "host=127.0.0.1 port=%d dbname=@@ sslmode=disable user=%s options='%s'"
	conn, err := pgconn.Connect(ctx, d.expand(fmt.Sprintf(source, d.server.Port, login, options)))
	if err == nil {
		d.t.Cleanup(func() { conn.Close(context.Background()) })
	}
	return session{conn, d}, err
}

func (d database) open(login, options string) session {
	d.t.Helper()
	s, err := d.dial(login, options)
	if err != nil {
		d.t.Fatal(err)
	}
	return s
}

func (d database) refuses(login, options, text string) {
	d.t.Helper()
	if _, err := d.dial(login, options); err == nil || !strings.Contains(err.Error(), text) {
		d.t.Fatalf("%s with %q: got %v, want %q", login, options, err, text)
	}
}

// admin runs statements as a superuser. It returns the first value of the last result.
func (d database) admin(statements string) string {
	d.t.Helper()
	s := d.open("postgres", "")
	defer s.Close(d.t.Context())
	return s.do(statements)
}

func (d database) await(condition string) {
	d.t.Helper()
	s := d.open("postgres", "")
	defer s.Close(d.t.Context())
	s.await(condition)
}

func (s session) await(condition string) {
	s.d.t.Helper()
	poll.Eventually(s.d.t, condition, func() bool { return s.do(condition) == "t" })
}

func (s session) try(statements string) (value string, err error) {
	ctx, cancel := context.WithTimeout(s.d.t.Context(), dbserver.Patience)
	defer cancel()
	results, err := s.Exec(ctx, s.d.expand(statements)).ReadAll()
	for _, result := range results {
		if len(result.Rows) > 0 {
			value = string(result.Rows[0][0])
		}
	}
	return value, err
}

func (s session) do(statements string) string {
	s.d.t.Helper()
	value, err := s.try(statements)
	if err != nil {
		s.d.t.Fatalf("%s: %v", statements, err)
	}
	return value
}

func (s session) fails(statements, text string) {
	s.d.t.Helper()
	if _, err := s.try(statements); err == nil || !strings.Contains(err.Error(), text) {
		s.d.t.Fatalf("%s: got %v, want %q", statements, err, text)
	}
}

func (s session) wantEnded() {
	s.d.t.Helper()
	if _, err := s.try("COMMIT"); !s.IsClosed() {
		s.d.t.Fatalf("the session is still open, and its COMMIT returned %v", err)
	}
}
