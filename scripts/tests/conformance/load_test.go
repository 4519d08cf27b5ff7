//go:build conformance && linux

package conformance

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// One of the leases is released from outside, which must not harm the others of its batch.
func renewalsGoInBatches(s *scene) {
	const count = 60
	a := s.connect()
	name := func(i int) string { return s.name(fmt.Sprintf("job%02d", i)) }
	var leases []*call
	for i := range count {
		leases = append(leases, a.ask(name(i), longTTL, 0))
	}
	for _, lease := range leases {
		lease.token()
	}
	released, err := s.observer.Release(s.ctx(), name(0), leases[0].token())
	s.must(err)
	equal(s.timed(), "the fault landed", released, true)

	// The first request that names a lease is the one that counts. The others are retries, or later rounds.
	first := map[*exchange]bool{}
	for i := 1; i < count; i++ {
		poll.Eventually(s, name(i)+" is renewed", func() bool {
			leases[i].running()
			sent := s.proxy.Seen(func(x *exchange) bool {
				return renewals(x) && strings.Contains(x.URL.Path+string(x.Content), fmt.Sprintf("job%02d", i))
			})
			if len(sent) > 0 {
				first[sent[0]] = true
			}
			return slices.ContainsFunc(sent, func(x *exchange) bool { return x.Status() == http.StatusOK })
		})
	}
	if len(first) > count/4 {
		s.timed().Errorf("%d leases were renewed in %d requests, want at most %d", count, len(first), count/4)
	}
	leases[0].want("lost")
	for _, lease := range leases[1:] {
		lease.about("check").want("ok")
	}
}

// After a pause, every waiter's last probe is old. The answers are slow, so no waiter can use another's.
func waitersShareTheirProbes(s *scene) {
	const count, pause, watched = 40, 3 * time.Second, 5 * time.Second
	a, name := s.connect(), s.name("job")
	s.take(name)
	for range count {
		a.ask(name, time.Hour, forever)
	}
	s.queue(name, count)

	began := time.Now()
	probes := s.proxy.Inject(func(x *exchange) bool { return !faultproxy.Changes(x) }, faultproxy.Delay(500*time.Millisecond))
	a.signal(syscall.SIGSTOP)
	time.Sleep(pause)
	a.signal(syscall.SIGCONT)
	time.Sleep(watched)
	probes.Landed(s)
	got := len(probes.Hits())
	took := time.Since(began)
	if limit := 6 + 3*int(took.Seconds()); got > limit { // one a second for each node
		s.timed().Errorf("%d waiters sent %d probes and polls in %s, want at most %d", count, got, took, limit)
	}
	s.queue(name, count)
}

// The first renewal loses its connection, so the next needs a descriptor that the waiters would like to have.
func fewDescriptors(s *scene) {
	const descriptors, count = 64, 100
	s.command = fmt.Sprintf("ulimit -n %d; %s", descriptors, s.command)
	a := s.connect()
	name := s.name("job")
	wanted := s.name("wanted")
	s.take(wanted)
	reset := s.proxy.Inject(faultproxy.First(renewals), faultproxy.Reset)
	lease := a.hold(name, longTTL)
	var waiters []*call
	for range count {
		waiters = append(waiters, a.ask(wanted, time.Hour, forever))
	}
	poll.Eventually(s, "some wait", func() bool { return s.lease(wanted).QueueLength > 0 })
	s.renewed(lease)
	reset.Landed(s)
	s.stillHolds(lease, name)
	lease.finish()
	poll.Eventually(s.timed(), "the release is sent", func() bool { return len(s.proxy.Seen(releases)) > 0 })
	s.free(name)

	cause := regexp.MustCompile(`(?i)descriptor|open files|EMFILE`)
	for _, w := range waiters {
		if w.ended() && !cause.MatchString(w.result().Message) {
			s.Fatalf("a wait has ended without naming the shortage: %s", w.result())
		}
	}
}

func connectionsAreKept(s *scene) {
	const calls = 20
	lease, key := s.connect().hold(s.name("job"), time.Hour), s.name("k")
	for range calls {
		lease.put(key, "v").want("ok")
	}
	connections := map[string]bool{}
	for _, x := range s.proxy.Seen(to(key)) {
		connections[x.RemoteAddr] = true
	}
	if len(connections) > calls/2 {
		s.timed().Errorf("%d calls in a row used %d connections, want at most %d", calls, len(connections), calls/2)
	}
}

// The event loop gets one turn every half second, for longer than the TTL.
func busyProcess(s *scene) {
	a := s.connect(fields{"hooks": "report"}).needs("busy", "hooks")
	name, file := s.name("job"), filepath.Join(s.TempDir(), "go on")
	lease := a.hold(name, longTTL)
	busy := a.send("busy", fields{"block_ms": 500, "block_until": file})
	busy.event("blocked")
	for end := time.Now().Add(longTTL); time.Now().Before(end); {
		s.renewed(lease)
	}
	busy.running()
	s.must(os.WriteFile(file, nil, 0o600))
	busy.want("ok")
	s.stillHolds(lease, name)
	lease.finish()
	a.awaitHook(name, "released")
	for _, hook := range a.hooks(name) {
		if hook.Kind == "renewal_failed" {
			s.timed().Errorf("a healthy node was blamed: %s", hook.Message)
		}
	}
}

// The standby's grant arrives and runs out while it is stopped.
func frozenStandby(s *scene) {
	a, name := s.connect(), s.name("job")
	token := s.take(name)
	standby := a.ask(name, shortTTL, forever)
	s.queue(name, 1)
	a.signal(syscall.SIGSTOP)
	from := s.index()
	s.release(name, token)
	successor := s.take(name)
	if story := s.story(from); !strings.Contains(story, "expired") {
		s.timed().Fatalf("the fault did not land: the events are %s", story)
	}
	a.signal(syscall.SIGCONT)
	poll.Eventually(s, "the standby queues again", func() bool {
		if got := standby.received(); len(got) > 0 {
			s.Fatalf("got %s%s, want it to go on waiting", got[0].Event, got[0])
		}
		return s.lease(name).QueueLength > 0
	})
	s.release(name, successor)
	equal(s, "its token is above the successor's", standby.token() > successor, true)
}
