package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/orms"
)

// firstWithLoginFence is the index in releases of 0.5.0, which brought lock --fence-login.
const firstWithLoginFence = 4

// The programs of a release and of today take turns, with the login fence of either.
func TestCompatOfLockWithFenceLogin(t *testing.T) {
	t.Parallel()
	today := buildProgram(t, "../../../..")
	cluster := nodes.Start(t, nodes.Config{Program: today, Count: 1})
	tools := orms.NewTools(checkout.Root(t), publicTempDir(t))
	for _, commit := range sampleSince(firstWithLoginFence) {
		old := buildProgram(t, extractSource(t, commit))
		for _, version := range orms.LoginFenceVersions() {
			t.Run(commit[:7]+"/"+version, func(t *testing.T) {
				server := dbserver.StartPostgres(t, tools.Postgres(t, version))
				server.Client("CREATE ROLE jobs LOGIN", "")
				for name, programs := range map[string][2]string{"upgraded": {old, today}, "downgraded": {today, old}} {
					server.Client("CREATE DATABASE "+name+" OWNER jobs", "")
					site := &loginSite{t: t, server: server, database: name, endpoints: cluster.Endpoints()}
					site.changeOver(programs[0], programs[1])
				}
				server.Client("CREATE ROLE keeper SUPERUSER; CREATE DATABASE hosted OWNER keeper", "")
				site := &loginSite{t: t, server: server, database: "hosted", endpoints: cluster.Endpoints()}
				site.protectWithoutSuperuser(today)
				site.runJobs(old, today, old)
			})
		}
	}
}

// publicTempDir returns a directory that other users can read, unlike t.TempDir.
func publicTempDir(t *testing.T) string {
	dir := must.Get(os.MkdirTemp("", "fencepost-compat-"))
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// A loginSite is a database whose login jobs belongs to the lease payroll.
type loginSite struct {
	t                   *testing.T
	server              *dbserver.Server
	database, endpoints string
	jobs                []string       // the PGOPTIONS of each job so far
	session             *pgconn.PgConn // of the last job
}

// changeOver installs the fence with the first program, and then administers it with the second.
func (s *loginSite) changeOver(first, second string) {
	const protect = "--protect-login jobs=payroll"
	s.setUp(first, protect)
	s.runJobs(first, second)

	// The set-up keeps the token, and the session of a running job.
	s.setUp(second, protect)
	s.wantFenced()
	s.runJobs(first, second)

	s.setUp(second, "--unprotect-login jobs")
	s.connect("").Close(s.t.Context())
	s.session.Close(s.t.Context())
	s.awaitNoSession()
	s.setUp(first, protect)
	s.wantRefused(s.jobs[len(s.jobs)-2], "LF001")
	s.runJobs(second, first)

	// These are the guide's statements.
	status := s.administer("SELECT * FROM fencepost_login.tokens LEFT JOIN fencepost_login.logins() USING (lease)")
	lastJob := s.jobs[len(s.jobs)-1]
	_, token, _ := strings.Cut(lastJob, "fencepost.token=")
	if want := "payroll|" + token + "|jobs"; status != want {
		s.t.Errorf("the status is %q, want %q", status, want)
	}
	s.administer("UPDATE fencepost_login.tokens SET token = 0 WHERE lease = 'payroll'")
	s.runJobs(first, second)
}

// protectWithoutSuperuser has keeper bind the login. It is a superuser only while it creates the trigger.
func (s *loginSite) protectWithoutSuperuser(program string) {
	protect := "SET ROLE keeper;" + s.run(program, "guard", "sql", "--dialect", "postgres", "--protect-login", "jobs=payroll")
	s.administer(protect)
	s.setUp(program, "--unprotect-login jobs")
	s.administer("ALTER ROLE keeper NOSUPERUSER")
	s.administer(protect)
}

func (s *loginSite) run(program string, args ...string) string {
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*dbserver.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "FENCEPOST_ENDPOINTS=" + s.endpoints,
		"PGHOST=127.0.0.1", fmt.Sprint("PGPORT=", s.server.Port), "PGUSER=jobs", "PGDATABASE=" + s.database}
	return strings.TrimSpace(output(s.t, cmd))
}

func (s *loginSite) administer(text string) string {
	s.t.Helper()
	out, err := s.server.Pipe("postgres", s.database, text, "-At", "-v", "ON_ERROR_STOP=1")
	if err != nil {
		s.t.Fatalf("%s: %v: %s", s.database, err, out)
	}
	return strings.TrimSpace(out)
}

func (s *loginSite) setUp(program, flags string) {
	s.t.Helper()
	s.administer(s.run(program, strings.Fields("guard sql --dialect postgres "+flags)...))
}

// awaitNoSession is needed because the set-up refuses to protect a login that has sessions.
func (s *loginSite) awaitNoSession() {
	poll.Eventually(s.t, "the login's sessions end", func() bool {
		return s.administer("SELECT count(*) FROM pg_stat_activity WHERE usename = 'jobs' AND datname = current_database()") == "0"
	})
}

// runJobs runs a job with each program, and checks that it shuts out the job before it.
func (s *loginSite) runJobs(programs ...string) {
	s.t.Helper()
	for _, program := range programs {
		options := s.run(program, "lock", "payroll", "--ttl", "10m", "--timeout", "2m", "--fence-login", "--", "printenv", "PGOPTIONS")
		if s.session != nil && s.ping() == nil {
			s.t.Fatalf("%s: the former holder's session is still open", s.database)
		}
		s.jobs = append(s.jobs, options)
		s.session = s.connect(options)
		s.wantFenced()
	}
}

// wantFenced checks that only the last job can work.
func (s *loginSite) wantFenced() {
	s.t.Helper()
	if err := s.ping(); err != nil {
		s.t.Fatalf("%s: the holder's session: %v", s.database, err)
	}
	s.wantRefused("", "LF003")
	if n := len(s.jobs); n > 1 {
		s.wantRefused(s.jobs[n-2], "LF001")
	}
}

func (s *loginSite) ping() error {
	ctx, cancel := context.WithTimeout(s.t.Context(), dbserver.Patience)
	defer cancel()
	return s.session.Ping(ctx)
}

func (s *loginSite) dial(options string) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), dbserver.Patience)
	defer cancel()
	const source = "host=127.0.0.1 port=%d dbname=%s sslmode=disable user=jobs options='%s'"
	conn, err := pgconn.Connect(ctx, fmt.Sprintf(source, s.server.Port, s.database, options))
	if err == nil {
		s.t.Cleanup(func() { conn.Close(context.Background()) })
	}
	return conn, err
}

func (s *loginSite) connect(options string) *pgconn.PgConn {
	s.t.Helper()
	conn, err := s.dial(options)
	if err != nil {
		s.t.Fatalf("%s: connecting with %q: %v", s.database, options, err)
	}
	return conn
}

func (s *loginSite) wantRefused(options, sqlState string) {
	s.t.Helper()
	if _, err := s.dial(options); err == nil || !strings.Contains(err.Error(), sqlState) {
		s.t.Fatalf("%s: connecting with %q: got %v, want %s", s.database, options, err, sqlState)
	}
}
