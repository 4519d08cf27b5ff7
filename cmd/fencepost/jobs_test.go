package main

import (
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// jobRecord is a record with one run.
func jobRecord(state string, started time.Time) string {
	return fmt.Sprintf(`{"runs":[{"value":"v","started":%q,"holder":"a","token":1,"state":%q}]}`, started.Format(time.RFC3339), state)
}

// wantJobs runs the command, and matches its output followed by its messages.
func wantJobs(t *testing.T, endpoints, args string, wantCode int, pattern string) {
	t.Helper()
	code, out, said := command(t, "", strings.Fields("jobs --timeout 2m --endpoints "+endpoints+" "+args)...)
	if code != wantCode || !regexp.MustCompile(pattern).MatchString(out+said) {
		t.Errorf("jobs %s: exit %d, want %d and %s:\n%s%s", args, code, wantCode, pattern, out, said)
	}
}

func TestJobsShowsWhatTheCallerMayRead(t *testing.T) {
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Permissions: true})
	as := map[string]string{}
	for name, rights := range map[string]string{
		"team":     "--acquire a/ --read a/ --write a/ --acquire b --read b --write b --read a/hung",
		"auditor":  "--read a/hung/once --read b/once/mail",
		"stranger": "--acquire other",
	} {
		token, err := c.AddPrincipal(name, strings.Fields(rights)...)
		if err != nil {
			t.Fatal(err)
		}
		as[name] = " --auth-token=" + token
	}
	c.StartAll()
	lookalikes := fmt.Sprintf("%s kv put a/fine/once/note hello && %[1]s kv put a/foreign/once '%s'", c.Program, jobRecord("done", time.Now()))
	onceLock(t, c, "a/fine --once-for mon"+as["team"], lookalikes).WantExit(0)
	onceLock(t, c, "b --once-for mon"+as["team"], "true").WantExit(0)
	onceLock(t, c, "b --once-for tue --holder web2"+as["team"], "false").WantExit(1)
	patientLock(t, c, "b --once-name mail --once-for tue --at-most-once"+as["team"], "false").WantExit(1)
	onceLock(t, c, "b"+as["team"], "echo not the failed run; exec sleep 600").Lines(1)
	onceLock(t, c, "a/hung --once-for tue"+as["team"], "echo began; exec sleep 600").Lines(1)

	const mail = `b \(mail\) +started .*at most once\).*exit code 1\n`
	at := c.Endpoints()
	wantJobs(t, at, as["team"], exitDone, `RESULT\nb +failed +web2 .*ago.*ago\).*\na/hung +running  .*never .*\n`+mail+`a/fine +succeeded .*\n.*note" is left out.*\n.*any wait`)
	wantJobs(t, at, as["auditor"], exitDone, `RESULT\na/hung +running or failed .*\n`+mail+`Ages`)
	wantJobs(t, at, "b"+as["auditor"], exitDone, `RESULT\n`+mail+`Ages`)
	wantJobs(t, at, "--max-age 1h"+as["stranger"], exitUnavailable, `forbidden`)
	wantJobs(t, at, "--max-age 1h --auth-token wrong", exitUnavailable, `unauth`)
}

func TestJobsChecksAndExportsAges(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	now := time.Now()
	for lease, record := range map[string]string{
		"good/recent":  jobRecord("done", now.Add(-25*time.Hour)),
		"good/skewed":  jobRecord("done", now.Add(time.Minute)),
		"good/started": jobRecord("started", now),
		"future":       jobRecord("done", now.Add(20*time.Hour)),
		"never":        jobRecord("trying", now),
		"old":          jobRecord("done", time.Date(2026, 1, 1, 0, 30, 0, 0, time.FixedZone("", 3600))),
	} {
		c.API.Put(lease+"/once", c.API.Acquire(lease, time.Hour), record)
	}
	onceLock(t, c, `good/"\é --once-for v`, "true").WantExit(0)
	at := c.Endpoints()
	wantJobs(t, at, "good/ --max-age 26h", exitDone, `^$`)
	wantJobs(t, at, "--max-age 26h", exitRefused, `(?s)in the future.* 3 of 7 jobs: never, future, old\n`)
	wantJobs(t, at, "none --max-age 26h", exitUnavailable, `found no job`)
	wantJobs(t, at, "none -o json", exitDone, `"jobs": \[\]`)
	wantJobs(t, at, "--max-age 0s", exitUsage, `from 1s`)
	wantJobs(t, testtools.DeadURL(t), "--max-age 26h --timeout 100ms", exitUnavailable, `can't list the jobs`)
	wantJobs(t, at, "old -o json", exitDone, `"last_success": "2025-12-31T23:30:00Z"`)
	wantJobs(t, at, "-o prometheus", exitDone, `(?s)success\w+\{lease="never",name=""\} 0\n.*lease="good/\\"\\\\é".*lease="old",name=""\} 1767223800\n#`)

	inBerlin := exec.Command(c.Program, "jobs", "old", "--endpoints", at, "--timeout", "2m")
	inBerlin.Env = []string{"TZ=Europe/Berlin"}
	if out, err := inBerlin.Output(); err != nil || strings.Count(string(out), "2026-01-01 00:30 CET") != 2 {
		t.Errorf("in Berlin: %s, %v", out, err)
	}
}

func TestJobsLeadsToTheRecipeInOneLine(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	for _, job := range []string{"a --once-per 24h", "b --once-per 1h", "value --once-for A"} {
		onceLock(t, c, job, "false").WantExit(1)
	}
	wantJobs(t, c.Endpoints(), "", exitDone, `\nAges .*\nBefore you rerun .* docs/guide/recipes.md#run-it-again-by-hand.\n$`)
	wantJobs(t, c.Endpoints(), "value", exitDone, `\nAges .*\n$`)
}

// inTurn gives each request the next answer, and repeats the last.
func inTurn(answers ...http.HandlerFunc) http.HandlerFunc {
	var count atomic.Int64
	return func(w http.ResponseWriter, r *http.Request) { answers[min(int(count.Add(1)), len(answers))-1](w, r) }
}

func TestJobsWhileTheClusterChanges(t *testing.T) {
	t.Parallel()
	record := func(state string, version uint64) http.HandlerFunc {
		return jsonAnswer(keyDocument{Key: "db/once", Version: version, Value: new([]byte(jobRecord(state, time.Now())))})
	}
	keys := []wire.Key{{Key: "db/data"}, {Key: "db/once"}, {Key: "deleted/once"}}
	t.Run("a run that ends between two reads has not failed", func(t *testing.T) {
		n := newFakeNode(t, map[string]http.HandlerFunc{
			"GET /v1/kv":         jsonAnswer(wire.Keys{Keys: keys}),
			"GET /v1/kv/db/data": func(http.ResponseWriter, *http.Request) { t.Error("a value was fetched that is no record") },
			"GET /v1/kv/db/once": inTurn(problemAnswer(wire.Problem{Code: wire.CodeTooManyRequests}), record("trying", 1), record("done", 2)),
		})
		wantJobs(t, n.URL, "", exitDone, `db +succeeded`)
	})
	t.Run("a list that is cut short fails the check", func(t *testing.T) {
		n := newFakeNode(t, map[string]http.HandlerFunc{
			"GET /v1/kv":         inTurn(jsonAnswer(wire.Keys{Keys: keys, Next: "deleted/once"}), problemAnswer(wire.Problem{Code: wire.CodeForbidden})),
			"GET /v1/kv/db/once": record("done", 1),
		})
		wantJobs(t, n.URL, "--max-age 1h -o json", exitUnavailable, `(?s)"complete": false.*cut short.*forbidden`)
	})
	t.Run("a team needs no prefix after an outage", func(t *testing.T) {
		n := newFakeNode(t, map[string]http.HandlerFunc{
			"GET /v1/whoami":     inTurn(problemAnswer(wire.Problem{Code: wire.CodeNotReady}), jsonAnswer(wire.Caller{Read: []string{"d"}})),
			"GET /v1/kv":         inTurn(problemAnswer(wire.Problem{Code: wire.CodeForbidden}), jsonAnswer(wire.Keys{Keys: keys})),
			"GET /v1/kv/db/once": record("done", 1),
		})
		wantJobs(t, n.URL, "", exitDone, `db +succeeded`)
	})
	t.Run("a damaged record is named", func(t *testing.T) {
		damaged := jsonAnswer(keyDocument{Key: "db/once", Version: 1, Value: new([]byte("{}"))})
		n := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/kv": jsonAnswer(wire.Keys{Keys: keys}), "GET /v1/kv/db/once": damaged})
		wantJobs(t, n.URL, "", exitDone, `"db/once" is left out`)
	})
	t.Run("a proxy's 404 hides no job", func(t *testing.T) {
		n := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/kv": jsonAnswer(wire.Keys{Keys: keys}), "GET /v1/kv/db/once": http.NotFound})
		wantJobs(t, n.URL, "", exitUnavailable, `404`)
	})
}

// BenchmarkJobs lists 1,000 jobs among 100,000 keys. The goal is at most twice the time of kv list.
// Half of the jobs have failed, which takes three reads each. Both print JSON, in which kv list is quickest.
func BenchmarkJobs(b *testing.B) {
	c := nodes.Start(b, nodes.Config{Program: testtools.Program(b), Flags: nodes.StableFlags()})
	for i := range 1000 {
		lease := fmt.Sprint("job", i)
		token := c.API.Acquire(lease, time.Hour)
		c.API.Put(lease+"/once", token, jobRecord([]string{"done", "trying"}[i%2], time.Now()))
		c.API.FillKeys(token, lease+"/data", 99)
	}
	measure := func(rows int, args ...string) time.Duration {
		began := time.Now()
		out, err := exec.Command(c.Program, append(args, "-o", "json", "--endpoints", c.Endpoints(), "--timeout", "2m")...).Output()
		took := time.Since(began)
		if got := strings.Count(string(out), `"key":`); err != nil || got != rows {
			b.Fatalf("%s: %d rows, want %d; error: %v", args, got, rows, err)
		}
		return took
	}
	var jobs, keys time.Duration
	for b.Loop() {
		jobs += measure(1000, "jobs")
		keys += measure(100_000, "kv", "list")
	}
	b.ReportMetric(jobs.Seconds()/keys.Seconds(), "jobs/kv-list")
}
