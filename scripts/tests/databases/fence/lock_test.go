package fence

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

// A site is a table, a node, and the environment in which lock finds both. The lease has the table's name.
type site struct {
	*shop.Shop
	cluster *nodes.TestCluster
	program string // of lock
	env     []string
}

func startNode(t *testing.T) *nodes.TestCluster {
	return nodes.Start(t, nodes.Config{Program: tools.Program(t), Count: 1})
}

func newSite(p *shop.Shop, cluster *nodes.TestCluster) site {
	return site{p, cluster, cluster.Program, []string{
		"PATH=" + filepath.Dir(cluster.Program) + ":" + os.Getenv("PATH"), "HOME=" + p.T.TempDir(), "FENCEPOST_ENDPOINTS=" + cluster.Endpoints(),
		"PGHOST=127.0.0.1", fmt.Sprint("PGPORT=", p.Port), "PGUSER=" + p.Level, "PGDATABASE=" + p.Database,
	}}
}

func (s site) with(variables ...string) site {
	s.env = slices.Concat(s.env, variables)
	return s
}

func (s site) lock(flags string, command ...string) *cli.Lock {
	args := strings.Fields(s.SQL("@ --ttl 10m " + flags + " --"))
	return cli.StartLock(s.T, s.program, s.env, append(args, command...)...)
}

// pay starts a job that changes the first row.
func (s site) pay(flags string) *cli.Lock {
	return s.lock(flags, "psql", "-Xe", "-c", s.SQL(shop.AddToFirst))
}

// wantRefusal checks that lock starts nothing, and returns its error.
func (s site) wantRefusal(flags string, code int, text string) string {
	s.T.Helper()
	l := s.lock(flags, "echo", "started")
	l.WantExit(code)
	got := l.Stderr.String()
	if len(l.Written()) > 0 || !strings.Contains(got, text) || strings.Contains(got, "hush") {
		s.T.Fatalf("%s: the job printed %q, and lock %q; want nothing, and %q without a password", flags, l.Written(), got, text)
	}
	return got
}

// wantRepair checks that lock refuses with a command after which it works.
func (s site) wantRepair(flags, text string) {
	s.T.Helper()
	refusal := s.wantRefusal(flags, cli.ExitNotAcquired, text)
	repair := exec.Command("sh", "-c", regexp.MustCompile(`fencepost guard sql .*`).FindString(refusal))
	repair.Env = s.with("PGUSER=keeper").env
	if out, err := repair.CombinedOutput(); err != nil {
		s.T.Fatalf("%s: %v\n%s", repair, err, out)
	}
	s.pay(flags).WantExit(0)
}

func TestLock(t *testing.T) {
	t.Parallel()
	store := shop.NewStore(t, guard.Postgres)
	store.Level = "serializable"
	cluster := startNode(t)
	for name, check := range map[string]func(site){
		"options and names stay as they are":     optionsStay,
		"several tables and values":              severalResources,
		"the error's command protects the table": unprotected,
		"the SQL of each release is upgraded":    releasedSQL,
		"an upgrade beside a paused holder":      upgradeBesideAPausedHolder,
		"an upgrade beside a writer":             upgradeBesideAWriter,
		"a holder paused on several tables":      pausedOnSeveralTables,
		"a login that needs no token":            unsafeLogin,
		"a refused start uses up no period":      noPeriodUsedUp,
		"a URL, whose password is not printed":   byURL,
		"a pooler":                               pooler,
		"nested locks":                           nested,
		"a table loses its triggers":             tableLosesItsTriggers,
		"the wait for a former holder":           waitForFormerHolder,
	} {
		t.Run(name, func(t *testing.T) { check(newSite(store.Shop(t, "patient"), cluster)) })
	}
}

func optionsStay(s site) {
	s.Protect("@", "")
	const lease = `pay 'é" \ -c work_mem=1GB \`
	l := cli.StartLock(s.T, s.cluster.Program, s.with("PGOPTIONS=-c work_mem=7MB").env, lease, "--fence", s.Table, "--",
		"psql", "-XqAt", "-c", s.SQL(shop.AddToFirst), "-c", "SHOW work_mem", "-c", "SHOW fencepost.lease", "-c", "SHOW transaction_isolation")
	l.WantExit(0)
	if got, want := l.Written(), []string{"7MB", lease, "serializable"}; !slices.Equal(got, want) {
		s.T.Errorf("got %q, want %q", got, want)
	}
	s.WantSum(1)
}

func severalResources(s site) {
	s.Create(`"By@"`, "(tenant text)")
	s.Protect("@", "")
	s.Protect("By@", "tenant")
	s.wantRefusal("--fence By@", cli.ExitNotAcquired, "name each value")
	s.wantRefusal("--fence @/1", cli.ExitNotAcquired, "as a whole")
	s.wantRefusal("--fence @ --fence missing", cli.ExitNotAcquired, "no table missing")
	write := s.SQL(shop.AddToFirst + `; INSERT INTO "By@" VALUES ('7'), ('a/b c')`)
	cli.StartLock(s.T, s.cluster.Program, s.env, s.Table, "--fence", s.SQL("public.@,By@/7"), "--fence", s.SQL("By@/a/b c"), "--", "psql", "-c", write).WantExit(0)
	s.lock("--fence @,By@/7", "psql", "-c", write).WantExit(1)
	s.WantSum(1)
}

func unprotected(s site) {
	s.wantRepair("--fence @", "is not protected")
	for _, trigger := range []string{"fencepost_fence", "fencepost_guarded", "fencepost_guarded_row"} {
		s.Own("ALTER TABLE @ DISABLE TRIGGER " + trigger)
		s.wantRepair("--fence @", "disabled")
	}
	s.Create("ev@", "(n int) PARTITION BY LIST (n)")
	s.Protect("ev@", "n")
	s.Create("ev@_1", "PARTITION OF ev@ DEFAULT")
	s.wantRepair("--fence @,ev@/1", "partition")
	newSite(s.EmptyDatabase(s.T, "empty"), s.cluster).wantRepair("--fence @", "is not protected")
}

func releasedSetUp(commit, table string) string {
	read := func(name string) string {
		return string(must.Get(exec.Command("git", "show", commit+":guard/schema/"+name+".sql").Output()))
	}
	if commit == "28f7d6a" {
		return read("postgres") + strings.ReplaceAll(read("postgres-table"), "{table}", table)
	}
	return read("postgres") + read("postgres-protect") + must.Get(guard.Postgres.Protect(table))
}

// The upgrade waits for a paused holder. The successor must get past it, to end that holder's session.
func upgradeBesideAPausedHolder(s site) {
	p := s.EmptyDatabase(s.T, "busy")
	p.SetUp(releasedSetUp("98bb882d", p.Table) + must.Get(p.Dialect.TakeoverTimeout(time.Second)))
	p.Want(p.Do("@", 1), "")
	paused := p.Begin(p.Call("@", 1), shop.AddToFirst)
	upgraded := make(chan error, 1)
	owner := p.Connect("keeper")
	go func() {
		_, err := owner.ExecContext(p.Ctx, must.Get(p.Dialect.Schema()))
		upgraded <- err
	}()
	poll.Eventually(s.T, "the upgrade waits", func() bool {
		return p.Number(p.Observer, "SELECT count(*) FROM pg_locks WHERE relation = 'fencepost.sessions'::regclass AND NOT granted") > 0
	})

	p.Want(p.Do("@", 2, shop.AddToSecond), "")

	p.Want(<-upgraded, "")
	if p.Exec(paused, "COMMIT") == nil {
		s.T.Error("the former holder has committed")
	}
	p.Want(p.Do("@", 2, shop.AddToSecond), "")
	p.WantSum(2)
}

// The set-up neither waits for the writer, nor takes the guard from its owner.
func upgradeBesideAWriter(s site) {
	s = newSite(s.EmptyDatabase(s.T, "written"), s.cluster)
	s.SetUp(releasedSetUp("98bb882d", s.Table))
	writer := s.Begin("UPDATE @ SET n = 1 WHERE false")

	_, err := s.Connect("postgres").ExecContext(s.Ctx, must.Get(s.Dialect.Schema())+must.Get(s.Dialect.Protect(s.Table)))

	s.Want(err, "")
	s.Want(s.Exec(writer, shop.AddToFirst), "token_required")
	s.wantRepair("--fence @", "too old")
}

func pausedOnSeveralTables(s site) {
	s = newSite(s.Store.Shop(s.T, "hasty"), s.cluster)
	var paused []shop.Executor
	for _, table := range []string{"a@", "b@", "c@"} {
		s.Create(table, "(n int)")
		s.Protect(table, "")
		s.Want(s.Exec(s.DB.SQL, "SELECT fencepost_guard('"+table+"', '@', 1)"), "")
		former := connect(s.Shop, "read_committed", s.Table, 1)
		s.Want(s.Exec(former, "BEGIN", "INSERT INTO "+table+" VALUES (1)"), "")
		paused = append(paused, former)
	}
	s.lock("--fence a@,b@,c@", "true").WantExit(0)
	for _, former := range paused {
		if s.Exec(former, "COMMIT") == nil {
			s.T.Error("the former holder has committed")
		}
	}
}

func releasedSQL(s site) {
	for _, commit := range []string{"28f7d6a", "90f1772", "98bb882d"} {
		old := newSite(s.EmptyDatabase(s.T, "of_"+commit), s.cluster)
		setUp := releasedSetUp(commit, old.Table)
		old.SetUp(setUp)
		old.wantRepair("--fence @", "too old")
		if commit == "98bb882d" { // a machine that is not upgraded yet repeats its set-up
			old.SetUp(setUp)
			old.lock("", "sh", "-c", old.SQL(`psql -c "SELECT fencepost_guard('@', '@', $FENCEPOST_TOKEN); `+shop.AddToFirst+`"`)).WantExit(0)
			old.wantRepair("--fence @", "too old")
		}
	}
}

func unsafeLogin(s site) {
	s.Protect("@", "")
	maintainer, _ := s.AddMaintainer()
	s.Client("CREATE ROLE preset LOGIN IN ROLE writers; ALTER ROLE preset SET fencepost.token = 1", "")
	s.with("PGUSER="+maintainer).wantRefusal("--fence @", cli.ExitNotAcquired, "REVOKE fencepost_maintenance FROM "+maintainer)
	s.with("PGUSER=postgres", "PGOPTIONS=-c session_replication_role=replica").wantRefusal("--fence @", cli.ExitNotAcquired, "without a token")
	s.with("PGUSER=preset").wantRefusal("--fence @", cli.ExitNotAcquired, "RESET fencepost.token")
}

func noPeriodUsedUp(s site) {
	s.program = testtools.PatientProgram(s.T)
	s.Protect("@", "")
	const flags = "--fence @ --once-per 8760h --at-most-once --wait 0s --conflict-exit-code 0"
	s.with(fmt.Sprint("PGPORT=", testtools.Ports(s.T, 1)[0])).wantRefusal(flags, cli.ExitNotAcquired, "connection refused")
	s.with("PGUSER=reader").wantRefusal(flags, cli.ExitNotAcquired, "Run: GRANT")
	s.Want(s.Do("@", 1), "")
	s.wantRefusal(flags+" --holder raising", cli.ExitNotAcquired, "wrong_lease") // this one has had the lease
	l := s.lock("", "sh", "-c", `"$0" jobs "$FENCEPOST_LEASE/once"`, s.cluster.Program)
	if row := l.Lines(2)[1]; !strings.Contains(row, "raising") || !strings.HasSuffix(row, "can't start: fence failed") {
		s.T.Errorf("the job is listed as %q", row)
	}
	l.WantExit(0)
	s.Own("DELETE FROM fencepost.watermarks WHERE resource = '@'")
	s.pay(flags).WantExit(0)
	s.wantRefusal(flags, 0, "already")
	s.WantSum(1)
}

func byURL(s site) {
	s.Protect("@", "")
	server := fmt.Sprintf("@127.0.0.1:%d/%s", s.Port, s.Database)
	good := "postgresql://keeper:hush%40" + server + "?keepalives=1"
	s.with("PGDATABASE=none", "FENCEPOST_FENCE_URL="+good).lock("--fence @", "psql", good, "-c", s.SQL(shop.AddToFirst)).WantExit(0)
	s.WantSum(1)
	s.with("FENCEPOST_FENCE_URL=postgres://nobody:hush"+server).wantRefusal("--fence @", cli.ExitNotAcquired, "nobody")
	s.with("FENCEPOST_FENCE_URL="+good+"&password=a&hush=1").wantRefusal("--fence @", cli.ExitNotAcquired, "parameter")
	s.with("FENCEPOST_FENCE_URL=user= password=hush").wantRefusal("--fence @", cli.ExitUsage, "--fence-url")
	s.with("FENCEPOST_FENCE_URL="+good).lock("", "printenv", "FENCEPOST_FENCE_URL").WantExit(0) // for an inner lock
	s.with("PGPASSWORD=hush", "PGUSER=nobody").wantRefusal("--fence @", cli.ExitNotAcquired, "nobody")
}

func pooler(s site) {
	s.Protect("@", "")
	for _, setting := range []string{"", "ignore_startup_parameters = options"} {
		port := fmt.Sprint(s.BouncerWith(s.T, setting, s.Level))
		s.with("PGPORT="+port).wantRefusal("--fence @", cli.ExitNotAcquired, "PgBouncer")
		job := s.lock("--fence @", "psql", "-p", port, "-c", s.SQL(shop.AddToFirst))
		if job.Exit() == 0 || !regexp.MustCompile("unsupported startup parameter|token_required").MatchString(job.Stderr.String()) {
			s.T.Errorf("only the job uses the pooler: got %q, want a refusal", job.Stderr)
		}
	}
	s.WantSum(0)
}

func nested(s site) {
	s.Protect("@", "")
	s.lock("--fence @", "fencepost", "lock", "inner", "--fence", s.Table, "--", "true").WantExit(cli.ExitUsage)
	s.with("FENCEPOST_FENCE="+s.Table).lock("", "fencepost", "lock", "inner", "--", "psql", "-c", s.SQL(shop.AddToFirst)).WantExit(0)
	s.WantSum(1)
}

// A signal ends the wait, and frees the lease.
func waitForFormerHolder(s site) {
	s.Protect("@", "")
	s.Want(s.Exec(s.DB.SQL, "SELECT fencepost_guard('@', '@', 1)"), "")
	former := connect(s.Shop, s.Level, s.Table, 1)
	s.Want(s.Exec(former, "BEGIN", shop.AddToFirst), "")
	waiting := func(name string) *cli.Lock {
		l := s.with("PGAPPNAME="+name).lock("--fence @ --wait 0s", "psql", "-XAt", "-c", s.SQL("SELECT sum(n) FROM @"))
		poll.Eventually(s.T, "lock waits in the database", func() bool {
			return s.Number(s.Observer, "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND application_name = '"+name+"'") > 0
		})
		return l
	}

	first := waiting("first")
	first.Signal(syscall.SIGHUP)
	first.WantExit(cli.ExitNotAcquired)
	second := waiting("second")
	s.Want(s.Exec(former, "COMMIT"), "")

	second.WantExit(0)
	if got := append(first.Written(), second.Written()...); !slices.Equal(got, []string{"1"}) {
		s.T.Errorf("the jobs printed %q, want only the second to run, and to see the former holder's commit", got)
	}
}

func tableLosesItsTriggers(s site) {
	for i, c := range []struct{ change, warning string }{
		{"TRUNCATE $T; ALTER TABLE $T ADD note text", ""},
		{"DROP TABLE $T", "dropped or replaced"},
		{"CREATE TABLE new$T (LIKE $T); ALTER TABLE $T RENAME TO old$T; ALTER TABLE new$T RENAME TO $T", "dropped or replaced"},
		{"DROP TABLE $T; CREATE TABLE $T (); SELECT fencepost.protect('$T')", "dropped or replaced"},
		{"ALTER TABLE $T DISABLE TRIGGER USER", "disabled"},
	} {
		table := fmt.Sprintf("t%d%s", i, s.Table)
		s.Create(table, "(n int)")
		s.Protect(table, "")
		code := 3 * (i % 2)
		l := s.with("PGUSER=keeper", "T="+table).lock("--quiet --fence "+table, "sh", "-ec", fmt.Sprintf(`psql -c "%s"; exit %d`, c.change, code))
		l.WantExit(code)
		if got := l.Stderr.String(); strings.Contains(got, "warning") != (c.warning != "") || !strings.Contains(got, c.warning) {
			s.T.Errorf("%s: lock said %q, want %q", c.change, got, c.warning)
		}
	}
}
