package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/cmd/fencepost/internal/jobs"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// listedJob returns what 'fencepost jobs' says of a lease's only job.
func listedJob(t *testing.T, c *nodes.TestCluster, lease string) jobs.Document {
	t.Helper()
	out, _ := exitsWith(t, exitDone, "", "jobs", lease+"/once", "-o", "json", "--endpoints", c.Endpoints(), "--timeout", "2m")
	var list struct{ Jobs []jobs.Document }
	if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Jobs) != 1 {
		t.Fatalf("want one job, got %s (%v)", out, err)
	}
	return list.Jobs[0]
}

// proxyTo returns a proxy before the first node, and the flag that makes a lock use it.
func proxyTo(t *testing.T, c *nodes.TestCluster) (proxy *faultproxy.Proxy, flag string) {
	t.Helper()
	proxy = faultproxy.New(faultproxy.Config{HideNodes: true, Record: true})
	t.Cleanup(proxy.Down)
	front := &faultproxy.Front{Node: c.Nodes[0].HTTP}
	if err := proxy.Open(front); err != nil {
		t.Fatal(err)
	}
	return proxy, " --endpoints=" + front.URL()
}

// writesOf matches the writes of a record that contain a text.
func writesOf(text string) faultproxy.Match {
	return func(x *faultproxy.Exchange) bool {
		return x.Method == http.MethodPut && bytes.Contains(x.Content, []byte(text))
	}
}

func TestLockRecordsHowARunEnded(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	for _, tt := range []struct {
		lease, flags, script string
		code                 int
		row, metric          string
	}{
		{"fine", "", "true", 0, `succeeded .*s +exit code 0`, `exit_code\S+ 0`},
		{"exit", "", "exit 3", 3, `failed .*s +exit code 3`, `exit_code\S+ 3`},
		{"inner", "", "no-such-command", 127, `failed .*s +exit code 127`, `exit_code\S+ 127`},
		{"killed", "", "kill -KILL $$", 137, `failed .*s +killed by signal 9 \(SIGKILL\)`, `signal\S+ 9`},
		{"mail", "--at-most-once", "true", 0, `started .*s +exit code 0`, `exit_code\S+ 0`},
		{"spam", "--at-most-once", "exit 4", 4, `started .*s +exit code 4`, `exit_code\S+ 4`},
	} {
		patientLock(t, c, tt.lease+" --once-for A "+tt.flags, tt.script).WantExit(tt.code)
		wantJobs(t, c.Endpoints(), tt.lease, exitDone, `RESULT\n`+tt.lease+` +`+tt.row+`\n`)
		wantJobs(t, c.Endpoints(), tt.lease+" -o prometheus", exitDone, `(?s)\n\w+begin_time.*\n\w+end_time.*\n\w+duration.*\nfencepost_job_last_`+tt.metric+`\n`)
		if job := listedJob(t, c, tt.lease); job.Began == "" || job.Ended < job.Began || job.Duration == nil || (job.ExitCode == nil) == (job.Signal == 0) {
			t.Errorf("got %+v", job)
		}
	}

	t.Run("a run that exits with 0 on TERM", func(t *testing.T) {
		l := patientLock(t, c, "term --once-for A --kill-after 1m", `trap "exit 0" TERM; echo began; while :; do sleep 0.05; done`)
		l.Lines(1)
		l.Signal(syscall.SIGTERM)
		l.WantExit(exitNotRecorded)
		wantJobs(t, c.Endpoints(), "term", exitDone, `term +failed .*interrupted`)
	})
	t.Run("the duration leaves out the wait", func(t *testing.T) {
		token := c.API.Acquire("retry", time.Hour)
		l := patientLock(t, c, "retry --once-for A", "echo began; exec sleep 600")
		c.API.AwaitQueue("retry", 1)
		released := time.Now().Truncate(time.Millisecond)
		c.API.Release("retry", token)
		l.Lines(1)
		job := listedJob(t, c, "retry")
		if most := time.Since(released).Seconds(); job.State != "running" || job.Duration == nil || *job.Duration > most || job.Ended != "" {
			t.Errorf("got %+v, want it running for at most %gs", job, most)
		}
		wantJobs(t, c.Endpoints(), "retry", exitDone, `retry +running .*s so far +-\n`)
	})
	t.Run("a first run at most once has its beginning", func(t *testing.T) {
		patientLock(t, c, "first --once-for A --at-most-once", "echo began; exec sleep 600").Lines(1)
		if job := listedJob(t, c, "first"); job.Began == "" || job.Ended != "" {
			t.Errorf("got %+v", job)
		}
	})
	t.Run("a success needs no further write", func(t *testing.T) {
		proxy, via := proxyTo(t, c)
		patientLock(t, c, "count --once-for A"+via, "true").WantExit(0)
		for _, x := range proxy.Seen(writesOf(`"ended"`)) {
			if !writesOf(`"done"`)(x) {
				t.Errorf("the end has a write of its own: %s", x.Content)
			}
		}
		values := map[string]bool{} // a retry repeats one
		for _, x := range proxy.Seen(writesOf("")) {
			values[string(x.Content)] = true
		}
		if len(values) != 3 {
			t.Errorf("want a trial write, the beginning and the success, got %v", values)
		}
	})
	t.Run("a note that fails changes nothing", func(t *testing.T) {
		proxy, via := proxyTo(t, c)
		refused := proxy.Inject(writesOf(`"ended"`), faultproxy.Refuse(wire.CodeForbidden))
		onceWant(t, patientLock(t, c, "unnoted --once-for A"+via, "exit 3"), 3, "", "exited with 3")
		refused.Landed(t)
		wantFree(t, c, "unnoted")
		wantJobs(t, c.Endpoints(), "unnoted", exitDone, `unnoted +failed .* - +no end recorded\n`)
	})
	t.Run("a note without the lease changes no exit code", func(t *testing.T) {
		release := c.Program + " release $FENCEPOST_LEASE >/dev/null; "
		patientLock(t, c, "gone --once-for A", release+"exit 3").WantExit(3)
		wantJobs(t, c.Endpoints(), "gone", exitDone, `no end recorded`)
		patientLock(t, c, "gone --once-for A --at-most-once", release+"exit 0").WantExit(0)
	})
	t.Run("no note follows a loss", func(t *testing.T) {
		proxy, via := proxyTo(t, c)
		patientLock(t, c, "lost --once-for A --ttl 30s"+via, c.Program+" release lost; exec sleep 600").WantExit(exitLost)
		if notes := proxy.Seen(writesOf(`"ended"`)); len(notes) > 0 {
			t.Errorf("it wrote %s", notes[0].Content)
		}
	})
	t.Run("details that are refused are left out", func(t *testing.T) {
		for lease, flags := range map[string]string{"full": "", "fuller": " --at-most-once"} {
			proxy, via := proxyTo(t, c)
			refused := proxy.Inject(writesOf(`"began"`), faultproxy.Refuse(wire.CodeQuotaReached))
			onceWant(t, patientLock(t, c, lease+" --once-for A"+flags+via, "echo ran"), 0, "ran", "")
			refused.Landed(t)
			if job := listedJob(t, c, lease); job.LastSuccess == "" || job.Began != "" {
				t.Errorf("got %+v", job)
			}
		}
	})
}

// tokenDigits is the length of the tokens of a cluster that is founded now.
func tokenDigits() int { return len(strconv.FormatInt((time.Now().Unix()-fsm.JumpEpochUnix)<<22, 10)) }

// A longer holder makes a longer record, so the runs approach the quota in small steps.
func TestLockNeedsNoRoomForDetails(t *testing.T) {
	t.Parallel()
	const quota = 600
	c := testtools.StartNodes(t, 1, "--max-data-bytes", strconv.Itoa(quota))
	// The key, its lease and type, and the longest record with a holder of no bytes. It must fit twice,
	// beside the overhead of one key.
	const overhead = 64
	plain := tokenDigits() + len(`j/once`+`j`+`application/json`+`{"runs":[{"value":"A","started":"2026-01-05T03:00:00.123456789Z","holder":"","token":,"state":"trying"}]}`)
	var detailed []bool
	for spare := 0; spare <= 48; spare += 12 {
		onceWant(t, onceLock(t, c, "j --once-for A --holder "+strings.Repeat("h", (quota-overhead)/2-plain-spare), "echo ran"), 0, "ran", "")
		job := listedJob(t, c, "j")
		if job.State != "succeeded" {
			t.Errorf("with %d bytes to spare: %+v", spare, job)
		}
		detailed = append(detailed, job.Ended != "")
		onceLock(t, c, "j", c.Program+" kv delete j/once").WantExit(0)
	}
	if detailed[0] {
		t.Errorf("the quota was never reached: %v", detailed)
	}
}

// The quota has room for two plain records, as each run after the first needs, but not for details beside them.
func TestDetailsLeaveRoomForTheNextRunAtMostOnce(t *testing.T) {
	t.Parallel()
	plain := tokenDigits() + len(`j/once`+`j`+`application/json`+
		`{"runs":[{"period":"2026-01-05T03:00:00Z","started":"2026-01-05T03:00:00.123456789Z","holder":"h","token":,"state":"started"}]}`)
	const overhead = 64 // of a key
	c := testtools.StartNodes(t, 1, "--max-data-bytes", strconv.Itoa(2*plain+overhead))
	const job = "j --once-per 1s --at-most-once --holder h"
	onceWant(t, patientLock(t, c, job, "echo ran"), 0, "ran", "")
	poll.Eventually(t, "the job runs in a later period", func() bool {
		l := patientLock(t, c, job, "echo ran")
		l.WantExit(0)
		return len(l.Written()) > 0
	})
	if job := listedJob(t, c, "j"); job.Began != "" {
		t.Errorf("the quota was never reached: %+v", job)
	}
}

func TestJobsKeepsADamagedRecordAndFailsItsCheck(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	record := strings.Replace(jobRecord("done", time.Now()), `"value":"v",`, "", 1)
	c.API.Put("db/once", c.API.Acquire("db", time.Hour), record)
	onceWant(t, onceLock(t, c, "db --once-for A", "echo ran"), exitNotAcquired, "", "no record of runs")
	wantJobs(t, c.Endpoints(), "", exitDone, `db +failed .*damaged record\n`)
	wantJobs(t, c.Endpoints(), "--max-age 1h -o json", exitRefused, `"damaged": true`)
	wantJobs(t, c.Endpoints(), "-o prometheus", exitDone, `(?s)success\w+\{lease="db".*damaged\{lease="db",name=""\} 1\n`)
}
