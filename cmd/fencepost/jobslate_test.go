package main

import (
	"strings"
	"syscall"
	"testing"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

const (
	mondayAtThree  = "2026-01-05T03:00:00Z"
	tuesdayAtThree = "2026-01-06T03:00:00Z"
	wednesday      = "2026-01-07T00:00:00Z"
	thursday       = "2026-01-08T00:00:00Z"
)

func wantLateAt(t *testing.T, c *nodes.TestCluster, lease, want string) {
	t.Helper()
	if job := listedJob(t, c, lease); job.LateAt != want {
		t.Errorf("%s is late at %q, want %q: %+v", lease, job.LateAt, want, job)
	}
}

func TestLockStoresWhenAJobIsLate(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	const tillTuesday = "echo 2026-01-06T01:00:00Z > $" + clockVariable
	for _, tt := range []struct {
		lease, now, flags, script string
		code                      int
		want                      string
	}{
		{"nightly", mondayAtThree, "--once-per 24h", "true", 0, wednesday},
		{"changed", mondayAtThree, "--once-per 24h", "true", 0, wednesday},
		{"changed", "2026-01-05T10:30:00Z", "--once-per 1h", "true", 0, "2026-01-05T12:00:00Z"},
		{"margin", "2026-01-05T23:59:50Z", "--once-per 24h", "true", 0, thursday},
		{"midnight", "2026-01-05T23:00:00Z", "--once-per 24h", tillTuesday, 0, thursday},
		{"short-day", "2026-03-28T02:00:00Z", "--once-per 24h --once-zone Europe/Berlin", "true", 0, "2026-03-29T22:00:00Z"},
		{"long-day", "2026-10-24T01:00:00Z", "--once-per 24h --once-zone Europe/Berlin", "true", 0, "2026-10-25T23:00:00Z"},
		{"at-most-once", mondayAtThree, "--once-per 24h --at-most-once", tillTuesday + "; exit 3", 3, wednesday},
		{"at-most-once", tuesdayAtThree, "--once-per 24h --at-most-once", "exit 3", 3, thursday},
		{"at-most-once-midnight", mondayAtThree, "--once-per 24h --at-most-once", tillTuesday, 0, thursday},
		{"no-success", mondayAtThree, "--once-per 24h", "exit 3", 3, ""},
		{"value", mondayAtThree, "--once-for A", "true", 0, ""},
	} {
		lockAtTime(t, c, tt.now, tt.lease+" "+tt.flags, "sh", "-c", tt.script).WantExit(tt.code)
		wantLateAt(t, c, tt.lease, tt.want)
	}
	t.Run("with the start of an at-most-once run that hangs", func(t *testing.T) {
		lockAtTime(t, c, mondayAtThree, "hung --once-per 24h --at-most-once", "sh", "-c", "echo began; exec sleep 600").Lines(1)
		wantLateAt(t, c, "hung", wednesday)
	})
	t.Run("unless it is refused", func(t *testing.T) {
		proxy, via := proxyTo(t, c)
		refused := proxy.Inject(writesOf(`"late_at"`), faultproxy.Refuse(wire.CodeQuotaReached))
		lockAtTime(t, c, mondayAtThree, "full --once-per 24h", "true").WantExit(0)
		lockAtTime(t, c, tuesdayAtThree, "full --once-per 24h"+via, "true").WantExit(0)
		refused.Landed(t)
		if job := listedJob(t, c, "full"); job.LastSuccess != tuesdayAtThree || job.LateAt != "" {
			t.Errorf("got %+v", job)
		}
	})
}

func TestJobsShowsAJobAsLateUntilItSucceeds(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	at := c.Endpoints()
	const job, late = "db --once-per 24h", ` +late by \d+d\d+h\n`
	patientLock(t, c, "fine --once-per 8760h", "true").WantExit(0)
	wantJobs(t, at, "", exitDone, `RESULT\nfine +succeeded .*exit code 0\n`)

	lockAtTime(t, c, mondayAtThree, job, "true").WantExit(0)
	wantJobs(t, at, "", exitDone, `RESULT +LATE\ndb +succeeded .*exit code 0`+late+`fine +succeeded .*exit code 0\n`)
	wantJobs(t, at, "--max-age 8760h fine", exitDone, `^$`)
	wantJobs(t, at, "db -o prometheus", exitDone, `\nfencepost_job_late_timestamp_seconds\{lease="db",name=""\} 1767744000\n`)

	lockAtTime(t, c, tuesdayAtThree, job, "false").WantExit(1)
	wantJobs(t, at, "db", exitDone, `db +failed .*exit code 1`+late)
	lockAtTime(t, c, tuesdayAtThree, job, "/no/such/job").WantExit(exitNotFound)
	wantJobs(t, at, "db", exitDone, `db +failed .*not found`+late)
	lockAtTime(t, c, tuesdayAtThree, "db --once-for rerun", "false").WantExit(1)
	wantLateAt(t, c, "db", wednesday)

	hung := lockAtTime(t, c, tuesdayAtThree, job+" --kill-after 1m", "sh", "-c", `trap "exit 0" TERM; echo began; while :; do sleep 0.05; done`)
	hung.Lines(1)
	wantJobs(t, at, "db", exitDone, `db +running .*so far +-`+late)
	hung.Signal(syscall.SIGTERM)
	hung.WantExit(exitNotRecorded)
	wantLateAt(t, c, "db", wednesday)

	lockAtTime(t, c, tuesdayAtThree, "db --once-for rerun", "true").WantExit(0)
	wantJobs(t, at, "db", exitDone, `RESULT\ndb +succeeded .*exit code 0\n`)
	if out, _ := exitsWith(t, exitDone, "", "jobs", "db", "-o", "prometheus", "--endpoints", at, "--timeout", "2m"); strings.Contains(out, "late_timestamp_seconds{") {
		t.Errorf("a success for a value has a sample:\n%s", out)
	}
	lockAtTime(t, c, tuesdayAtThree, job, "true").WantExit(0)
	wantLateAt(t, c, "db", thursday)
}
