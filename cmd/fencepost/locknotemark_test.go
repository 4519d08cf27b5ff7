package main

import (
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// holdNote starts a lock that lacks its program, and stops it while it has the lease to note that. finish lets it end.
func holdNote(t *testing.T, c *nodes.TestCluster, flags string) (finish func()) {
	t.Helper()
	proxy, via := proxyTo(t, c)
	resume := make(chan struct{})
	held := proxy.Inject(writesOf(""), func(x *faultproxy.Exchange) {
		select {
		case <-resume:
			faultproxy.Pass(x)
		case <-x.Context().Done():
		}
	})
	broken := lockProgram(t, c, flags+via, "/no/such/job")
	held.Landed(t)
	return func() {
		t.Helper()
		close(resume)
		wantOnlyNotFound(t, broken)
	}
}

// refusedLock starts a lock that would skip its job, and returns once it has been refused and asks again.
func refusedLock(t *testing.T, c *nodes.TestCluster, flags string) *cli.Lock {
	t.Helper()
	proxy, via := proxyTo(t, c)
	l := patientLock(t, c, flags+" --conflict-exit-code 0"+via, "echo ran")
	poll.Eventually(t, "it asks again, without a wait", func() bool {
		seen := proxy.Seen(faultproxy.PathEndsWith("/acquire"))
		if len(seen) == 0 || seen[len(seen)-1].Key() == seen[0].Key() {
			return false
		}
		var asked wire.AcquireRequest
		return json.Unmarshal(seen[len(seen)-1].Content, &asked) == nil && asked.WaitMS == 0
	})
	return l
}

func TestANoteOfAFailedStartCostsNoRun(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	for lease, flags := range map[string]struct{ broken, healthy string }{
		"no-wait":      {"--once-per 8760h", "--once-per 8760h --wait 0s"},
		"short-wait":   {"--once-for A", "--once-for A --wait 50ms"},
		"at-most-once": {"--once-for A --at-most-once", "--once-for A --at-most-once --wait 0s"},
		"another-job":  {"--once-for A --once-name a", "--wait 0s"},
		"slots":        {"--once-for A --slots 2 --take 2", "--slots 2 --wait 0s"},
		"long-label":   {"--once-for A --holder " + strings.Repeat("h", 232), "--once-for A --wait 0s"},
	} {
		t.Run(lease, func(t *testing.T) {
			finish := holdNote(t, c, lease+" "+flags.broken)
			healthy := refusedLock(t, c, lease+" "+flags.healthy)
			finish()
			onceWant(t, healthy, 0, "ran", "")
		})
	}
	t.Run("the record has the label without the mark", func(t *testing.T) {
		for _, holder := range []string{"a", strings.Repeat("h", 233), strings.Repeat("h", 256)} {
			lockMissing(t, c, "label --once-for A --holder "+holder)
			if job := listedJob(t, c, "label"); job.Holder != holder || job.NotStarted == "" {
				t.Errorf("got %+v, want a failed start of %s", job, holder)
			}
		}
	})
	t.Run("it stops at a waiter who gets the lease", func(t *testing.T) {
		finish := holdNote(t, c, "queue --once-for A")
		healthy := refusedLock(t, c, "queue --once-for A --wait 0s")
		waiter := onceLock(t, c, "queue --once-for A --holder waiter", "echo began; exec sleep 600")
		c.API.AwaitQueue("queue", 1)
		finish()
		waiter.Lines(1)
		onceWant(t, healthy, 0, "", "waiter holds it")
	})
	t.Run("a signal ends the retries", func(t *testing.T) {
		finish := holdNote(t, c, "signal --once-for A")
		healthy := refusedLock(t, c, "signal --once-for A --wait 0s")
		healthy.Signal(syscall.SIGTERM)
		onceWant(t, healthy, exitNotAcquired, "", "not acquired")
		finish()
	})
	t.Run("a real holder is asked once", func(t *testing.T) {
		c.API.Acquire("real", time.Hour)
		proxy, via := proxyTo(t, c)
		onceWant(t, patientLock(t, c, "real --wait 0s"+via, "echo ran"), exitNotAcquired, "", "lease_held")
		keys := map[string]bool{} // the attempts of one call share a key
		for _, x := range proxy.Seen(faultproxy.PathEndsWith("/acquire")) {
			keys[x.Key()] = true
		}
		if len(keys) != 1 {
			t.Errorf("it made %d acquires", len(keys))
		}
	})
}
