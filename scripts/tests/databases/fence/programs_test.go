package fence

import (
	"cmp"
	"database/sql"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/orms"
	"fencepost/scripts/tests/databases/internal/shop"
)

var tools *orms.Tools

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "writer" {
		writeInGo()
		return
	}
	dir := must.Get(os.MkdirTemp("", "fencepost-fence-"))
	defer os.RemoveAll(dir)
	if err := os.Chmod(dir, 0o755); err != nil { // servers are installed here, and run as another user
		log.Panic(err)
	}
	tools = orms.NewTools(must.Get(filepath.Abs("../../../..")), dir)
	m.Run()
}

// writeInGo does what the programs in testdata do. They know nothing of fencepost, and repeat the
// statement in WRITE until it fails: in auto-commit, and in a transaction that idles.
func writeInGo() {
	db := must.Get(sql.Open("pgx", ""))
	for range 10_000 {
		must.Get(db.Exec(os.Getenv("WRITE")))
		tx := must.Get(db.Begin())
		must.Get(tx.Exec(os.Getenv("WRITE")))
		time.Sleep(10 * time.Millisecond)
		if err := tx.Commit(); err != nil {
			log.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func programs(t *testing.T) map[string][]string {
	if exec.Command("perl", "-MDBD::Pg", "-e1").Run() != nil {
		testtools.Missing(t, "needs Perl's DBD::Pg (Debian: libdbd-pg-perl)")
	}
	return map[string][]string{
		"psql":             {"sh", "testdata/writer.sh"},
		"Python threads":   {tools.Python(t), "testdata/writer.py", "threads"},
		"Python processes": {tools.Python(t), "testdata/writer.py", "processes"},
		"Node":             {"env", "NODE_PATH=" + tools.NodeProject(t) + "/node_modules", "node", "testdata/writer.cjs"},
		"Go":               {must.Get(os.Executable()), "writer"},
		"Perl":             {"perl", "testdata/writer.pl"},
	}
}

// FENCEPOST_TEST_FAULTS is the least number of faults in all. Each program gets both kinds.
func TestNoOlderTokenWritesAfterANewerOne(t *testing.T) {
	t.Parallel()
	faults := must.Get(strconv.Atoi(cmp.Or(os.Getenv("FENCEPOST_TEST_FAULTS"), "0")))
	store := shop.NewStore(t, guard.Postgres)
	cluster := startNode(t)
	all := programs(t)
	rounds := max(2, (faults+len(all)-1)/len(all))
	for name, program := range all {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(store.Shop(t, "hasty"), cluster)
			s.Create("log@", "(token bigint)")
			s.Protect("log@", "")
			if late := replaceHolders(s, "--fence log@", program, rounds); late > 0 {
				t.Errorf("%d of %d former holders wrote after their successor", late, rounds)
			}
		})
	}
	t.Run("control without the fence", func(t *testing.T) {
		t.Parallel()
		s := newSite(store.Shop(t, "hasty"), cluster)
		s.Create("log@", "(token bigint)")
		if late := replaceHolders(s, "", all["Perl"], 2); late != 2 {
			t.Errorf("the test saw late writes after %d of 2 faults", late)
		}
	})
}

// shutOut matches what the drivers say if the table refuses a write, or the successor has ended their session.
var shutOut = regexp.MustCompile(`stale_token|terminating connection|(?i:server closed the connection|connection (terminated|reset)|broken pipe)|ECONNRESET|EPIPE|Can't reconnect`)

// replaceHolders pauses a holder or kills its lock, and lets the job go on once a successor has written.
// It returns how many of those jobs committed after that.
func replaceHolders(s site, flags string, program []string, rounds int) (late int) {
	old := startJob(s, flags, program)
	for round := range rounds {
		if round%2 == 0 {
			old.Signal(syscall.SIGSTOP)
			s.Want(syscall.Kill(-old.group, syscall.SIGSTOP), "")
		} else {
			old.KillWatcher()
			old.Signal(syscall.SIGKILL)
		}
		s.cluster.API.Release(s.Table, uint64(old.token))
		successor := startJob(s, flags, program)
		syscall.Kill(-old.group, syscall.SIGCONT)

		// The successor has counted the older rows before its first write.
		wroteLate := func() bool {
			return s.Number(s.DB.SQL, fmt.Sprint("SELECT count(*) FROM log@ WHERE token < ", successor.token)) > successor.rowsBefore
		}
		poll.Eventually(s.T, "the former holder fails or writes", func() bool { return strings.Contains(old.output(), "@ended") || wroteLate() })
		if wroteLate() {
			late++
		} else if !shutOut.MatchString(old.output()) {
			s.T.Fatalf("the former holder has failed for another reason:\n%s", old.output())
		}
		old.kill()
		old = successor
	}
	return late
}

// A job is a program under lock. It is a grandchild, which outlives a kill -9 of lock and its watcher.
type job struct {
	*cli.Lock
	group, token, rowsBefore int
	killed                   bool
}

// startJob returns once the job has committed a row.
func startJob(s site, flags string, program []string) *job {
	wrapper := fmt.Sprintf(`export TABLE=log%s WRITE="INSERT INTO log%[1]s VALUES ($FENCEPOST_TOKEN)"
		echo $$ $FENCEPOST_TOKEN $(psql -XAtc "SELECT count(*) FROM $TABLE")
		("$@" 2>&1; echo @ended; exec sleep 600) & wait`, s.Table) // the sleep keeps the group's id ours
	j := &job{Lock: s.lock(flags, append([]string{"sh", "-c", wrapper, "job"}, program...)...)}
	must.Get(fmt.Sscan(j.Lines(1)[0], &j.group, &j.token, &j.rowsBefore))
	s.T.Cleanup(j.kill)
	poll.Eventually(s.T, "the job writes", func() bool {
		if strings.Contains(j.output(), "@ended") {
			s.T.Fatalf("the holder has failed:\n%s", j.output())
		}
		return s.Number(s.DB.SQL, fmt.Sprint("SELECT count(*) FROM log@ WHERE token = ", j.token)) > 2
	})
	return j
}

func (j *job) output() string { return strings.Join(j.Written(), "\n") }

func (j *job) kill() {
	if !j.killed {
		j.Cmd.Process.Kill() // first, or lock could see its command end, and release the lease
		syscall.Kill(-j.group, syscall.SIGKILL)
	}
	j.killed = true
}

// asyncpg ignores PGOPTIONS. It is refused, unless it gets them as the guide shows.
func TestTheGuidesLineForAsyncpg(t *testing.T) {
	t.Parallel()
	python := tools.Python(t) // the installation must not count towards the shop's deadline
	s := newSite(shop.NewStore(t, guard.Postgres).Shop(t, "patient"), startNode(t))
	s.Protect("@", "")
	documented := regexp.MustCompile("asyncpg.connect\\([^`]*").FindString(checkout.Read(t, loginGuide))
	for connect, want := range map[string]string{documented: "", "asyncpg.connect()": "token_required"} {
		program := fmt.Sprintf("import asyncio, asyncpg, os\nasync def main(): await (await %s).execute(%q)\nasyncio.run(main())", connect, s.SQL(shop.AddToFirst))
		l := s.lock("--fence @", python, "-c", program)
		if (l.Exit() == 0) != (want == "") || !strings.Contains(l.Stderr.String(), want) {
			t.Errorf("%s: got %q, want %q", connect, l.Stderr, want)
		}
	}
	s.WantSum(1)
}
