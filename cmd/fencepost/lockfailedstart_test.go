package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// lockMissing runs lock with a program that does not exist.
func lockMissing(t *testing.T, c *nodes.TestCluster, flags string) {
	t.Helper()
	wantOnlyNotFound(t, lockProgram(t, c, flags, "/no/such/job"))
}

func wantOnlyNotFound(t *testing.T, l *cli.Lock) {
	t.Helper()
	onceWant(t, l, exitNotFound, "", "/no/such/job")
	if strings.Count(l.Stderr.String(), "\n") != 1 {
		t.Errorf("it says %q", l.Stderr)
	}
}

func scriptFile(t *testing.T, text string, mode os.FileMode) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "job")
	// A child that another test forks meanwhile would keep the file open, and then it can't be executed.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(file, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestACommandThatCannotStartIsAFailedRun(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	at := c.Endpoints()
	t.Run("an old job that has lost its run bit", func(t *testing.T) {
		patientLock(t, c, "old --once-for A", "true").WantExit(0)
		success := listedJob(t, c, "old").LastSuccess
		onceWant(t, lockProgram(t, c, "old --once-for B", scriptFile(t, "true", 0o600)), 126, "", "permission denied")
		wantJobs(t, at, "old", exitDone, `old +failed .* - +can't start: not executable\n`)
		if job := listedJob(t, c, "old"); job.LastSuccess != success || job.NotStarted != "not executable" || job.For != "B" {
			t.Errorf("got %+v, want the success at %s", job, success)
		}
		wantFree(t, c, "old")
	})
	t.Run("a new job with a mistyped path", func(t *testing.T) {
		lockMissing(t, c, "new --once-per 8760h --once-name a --slots 2 --take 2")
		wantJobs(t, at, "new --max-age 26h", exitRefused, `(?s)new \(a\) +failed .*never +- +can't start: not found\n`)
		wantJobs(t, at, "new -o prometheus", exitDone, `not_started\{lease="new",name="a"\} 1\n`)
	})
	t.Run("a failed lookup or fence uses up no period", func(t *testing.T) {
		const job = "mail --once-for A --at-most-once"
		lockMissing(t, c, job)
		noDatabase := " --fence t --fence-url postgres://job@" + strings.TrimPrefix(testtools.DeadURL(t), "http://") + "/db"
		onceWant(t, patientLock(t, c, job+noDatabase, "echo ran"), exitNotAcquired, "", "the command was not started")
		wantJobs(t, at, "mail", exitDone, `mail +failed .*can't start: fence failed\n`)
		onceWant(t, patientLock(t, c, job, "echo ran"), 0, "ran", "")
	})
	t.Run("a failed exec", func(t *testing.T) {
		script := scriptFile(t, "#!/no/such/shell\n", 0o700)
		onceWant(t, lockProgram(t, c, "exec --once-for A", script), exitNotFound, "", "interpreter")
		wantJobs(t, at, "exec", exitDone, `exec +failed .* - +can't start: not found\n`)
		onceWant(t, lockProgram(t, c, "exec --once-for A --at-most-once", script), exitNotFound, "", "interpreter")
		wantJobs(t, at, "exec", exitDone, `exec +started .* - +can't start: not found\n`)
		onceWant(t, patientLock(t, c, "exec --once-for A --at-most-once", "echo ran"), 0, "", "already started")
	})
	t.Run("it replaces what says less", func(t *testing.T) {
		patientLock(t, c, "own --once-for A", "false").WantExit(1)
		lockMissing(t, c, "own --once-for A")
		wantJobs(t, at, "own", exitDone, `can't start`)

		token := c.API.Acquire("stale", time.Hour)
		c.API.Put("stale/once", token, `{"runs":[{"period":"2020-01-01T00:00:00Z","started":"2020-01-01T03:00:00Z","holder":"b","state":"trying"}]}`)
		c.API.Release("stale", token)
		lockMissing(t, c, "stale --once-per 24h")
		wantJobs(t, at, "stale", exitDone, `can't start`)
	})
}

func TestACommandThatCannotStartLeavesOthersAlone(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	acquires := faultproxy.PathEndsWith("/acquire")
	attempt := func(value, holder, started, more string) string {
		return fmt.Sprintf(`{"runs":[{"value":%q,"started":%q,"holder":%q,"token":1,"state":"trying"%s}]}`, value, started, holder, more)
	}
	const value, past, failed = "2026-01-05T00:00:00Z", "2026-01-05T03:00:00Z", `,"ended":"2026-01-05T03:01:00Z","exit_code":3`
	for lease, record := range map[string]string{
		"success":       strings.Replace(attempt(value, "job@b/1", past, ""), "trying", "done", 1),
		"at-most-once":  strings.Replace(attempt(value, "job@b/1", past, ""), "trying", "started", 1),
		"failure":       attempt("2026-01-05T01:00:00+01:00", "job@b/1", past, failed),
		"without-end":   attempt(value, "job@a/1", past, ""),
		"started-later": attempt("other", "job@b/1", "2999-01-01T00:00:00Z", failed),
		"damaged":       attempt("", "job@b/1", past, ""),
		"no-record":     "hello",
	} {
		token := c.API.Acquire(lease, time.Hour)
		c.API.Put(lease+"/once", token, record)
		c.API.Release(lease, token)
		proxy, via := proxyTo(t, c)
		lockMissing(t, c, lease+" --holder job@a/2 --once-for "+value+via)
		if reads, changes := proxy.Seen(faultproxy.PathEndsWith("/once")), proxy.Seen(faultproxy.Changes); len(reads) == 0 || len(changes) > 0 {
			t.Errorf("%s: %d reads and %d changes, want only reads", lease, len(reads), len(changes))
		}
	}

	t.Run("it does not queue, and asks for no grace", func(t *testing.T) {
		t.Parallel()
		c.API.Acquire("held", time.Hour)
		proxy, via := proxyTo(t, c)
		watched := proxy.Inject(acquires, faultproxy.Pass)
		lockMissing(t, c, "held --once-for A --wait forever --grace 1m"+via)
		var asked wire.AcquireRequest
		if err := json.Unmarshal(watched.Landed(t).Content, &asked); err != nil || asked.WaitMS != 0 || asked.GraceMS != 0 {
			t.Errorf("it asked for %+v (%v)", asked, err)
		}
	})
	t.Run("with a short wait, it pauses first", func(t *testing.T) {
		t.Parallel()
		proxy, via := proxyTo(t, c)
		lockMissing(t, c, "alone --once-for A --wait 9s"+via)
		wantJobs(t, c.Endpoints(), "alone", exitDone, `can't start`)
		seen := proxy.Seen(faultproxy.Everything)
		at := slices.IndexFunc(seen, acquires)
		if at < 1 || seen[at-1].Method != http.MethodGet || seen[at-1].Arrived.Sub(seen[0].Arrived) < 5*time.Second {
			t.Errorf("request %d is the acquire, and follows no read after a pause", at)
		}
	})
	t.Run("without a cluster, it ends long before its timeout", func(t *testing.T) {
		t.Parallel()
		l := cli.LockAt(t, c, "down", "--once-for=A", "--wait=forever", "--timeout=2m", "--endpoints", testtools.DeadURL(t), "--", "/no/such/job")
		wantOnlyNotFound(t, l)
	})
}
