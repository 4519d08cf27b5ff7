//go:build conformance && linux

package conformance

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
)

// logged counts the lines of stderr that contain all the texts, in any case.
func (a *adapter) logged(texts ...string) (count int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range a.log {
		lacks := func(text string) bool { return !strings.Contains(strings.ToLower(l), strings.ToLower(text)) }
		if !slices.ContainsFunc(texts, lacks) {
			count++
		}
	}
	return count
}

func (a *adapter) awaitLog(texts ...string) {
	poll.Eventually(a.t, fmt.Sprintf("a line of the log has %q", texts), func() bool { return a.logged(texts...) > 0 })
}

func lossIsLogged(s *scene) {
	a := s.connect()
	a.hold(s.name("released"), time.Hour).finish()

	revoked := a.hold(s.name("revoked"), time.Hour)
	s.release(s.name("revoked"), revoked.token())
	revoked.put(s.name("k"), "v").want("lost")
	revoked.want("lost")
	a.awaitLog("lease lost", s.name("revoked"), fmt.Sprint(revoked.token()))

	s.proxy.Inject(renewals, faultproxy.Hang)
	expired := a.hold(s.name("expired"), shortTTL)
	expired.want("lost")
	a.awaitLog("lease lost", s.name("expired"), fmt.Sprint(expired.token()))

	equal(s, "the warnings about the revoked lease", a.logged("lease lost", s.name("revoked")), 1)
	equal(s, "the warnings about the released lease", a.logged("lease lost", s.name("released")), 0)
}

func waitForOwnLease(s *scene) {
	const warning, wait = "is waiting for a lease that it holds", 1500 * time.Millisecond
	a := s.connect().needs("nested")
	a.hold(s.name("unrelated"), time.Hour)
	a.ask(s.name("unrelated"), time.Hour, wait).want("refused lease_held")

	outer := a.hold(s.name("job"), time.Hour)
	inner := outer.about("hold", acquisition(s.name("job"), time.Hour, wait))
	inner.want("refused lease_held")
	if waited := time.Since(inner.sent); waited < wait*9/10 {
		s.Errorf("it gave up after %s, want %s", waited, wait)
	}
	a.awaitLog(warning, s.name("job"))
	equal(s, "the warnings about an unrelated waiter", a.logged(warning, s.name("unrelated")), 0)
	outer.finish()
}

func endlessWaitWithTheWrongCA(s *scene) {
	dir := s.TempDir()
	cert, err := tls.LoadX509KeyPair(testca.New(s).Issue(dir, "node", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1"))
	s.must(err)
	s.useTLSProxy(&tls.Config{Certificates: []tls.Certificate{cert}})
	a := s.connect(impatient(), fields{"tls_ca": testca.New(s).Write(s.TempDir())})
	waiter := a.ask(s.name("job"), time.Hour, forever)
	a.awaitLog("certificate")
	s.until("the error of a limited wait is about the certificate", func() bool {
		got := a.ask(s.name("job"), time.Hour, time.Second).want("unavailable")
		return strings.Contains(strings.ToLower(got.Message), "certificate")
	})
	waiter.running()
}
