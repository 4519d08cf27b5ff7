//go:build conformance && linux

package conformance

import (
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// hooks lists the hooks that have been called for a lease.
func (a *adapter) hooks(name string) (called []line) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, l := range a.lines[0] {
		if l.Name == name {
			called = append(called, l)
		}
	}
	return called
}

func (a *adapter) hasHook(name, kind string) bool {
	return slices.ContainsFunc(a.hooks(name), func(l line) bool { return l.Kind == kind })
}

func (a *adapter) awaitHook(name, kind string) {
	poll.Eventually(a.t, "the hook "+kind+" of "+name+" is called", func() bool { return a.hasHook(name, kind) })
}

// hookStory is the kinds of a lease's hooks. Failed renewals in a row count as one.
func (a *adapter) hookStory(name string) string {
	var kinds []string
	for _, l := range a.hooks(name) {
		kinds = append(kinds, l.Kind)
	}
	kinds = slices.CompactFunc(kinds, func(a, b string) bool { return a == b && a == "renewal_failed" })
	return strings.Join(kinds, " ")
}

// holdAfterAWait returns a lease for which the client has queued for at least so long.
func (s *scene) holdAfterAWait(a *adapter, name string, ttl, wait time.Duration) *call {
	token := s.take(name)
	lease := a.ask(name, ttl, forever)
	s.queue(name, 1)
	a.awaitHook(name, "waiting")
	time.Sleep(wait)
	s.release(name, token)
	lease.token()
	return lease
}

// hooksInOrder takes the mode of the adapter's hooks. One that throws must not keep the later ones from running.
func hooksInOrder(mode string) func(*scene) {
	return func(s *scene) {
		const wait = 300 * time.Millisecond
		a := s.connect(fields{"hooks": mode}).needs("hooks")
		released, lost := s.name("released"), s.name("lost")

		lease := s.holdAfterAWait(a, released, time.Hour, wait)
		lease.finish()
		a.awaitHook(released, "released")
		equal(s, "the hooks", a.hookStory(released), "waiting acquired released")
		acquired := a.hooks(released)[1]
		equal(s, "the token in the hook", acquired.Token, lease.token())
		if got, most := time.Duration(acquired.WaitedMS)*time.Millisecond, time.Since(lease.sent); got < wait*9/10 || got > most {
			s.Errorf("the time waited: got %s, want %s to %s", got, wait, most)
		}

		s.loseAfterAFailedRenewal(a, lost)
		a.awaitHook(lost, "lost")
		equal(s, "the lost lease was also released", a.hasHook(lost, "released"), false)
		equal(s.timed(), "the hooks", a.hookStory(lost), "acquired renewal_failed lost")
		for _, hook := range a.hooks(lost)[1:] {
			equal(s, "the hook "+hook.Kind+" has an error", hook.Message != "", true)
		}
		equal(s, "the hooks, later", a.hookStory(released), "waiting acquired released")
		if mode == "throw" {
			a.awaitLog("the hook has failed")
		}
	}
}

func (s *scene) loseAfterAFailedRenewal(a *adapter, name string) {
	s.proxy.Inject(renewals, faultproxy.Refuse("no_leader"))
	lease := a.ask(name, 4*shortTTL, 0)
	token := lease.token()
	poll.Eventually(s, "a renewal fails", func() bool { return a.hasHook(name, "renewal_failed") || lease.ended() })
	_, err := s.observer.Release(s.ctx(), name, token)
	s.must(err)
	lease.put(s.name("k"), "v").want("lost")
	lease.want("lost")
}

func hooksThatBlock(s *scene) {
	a := s.connect(fields{"hooks": "block"}).needs("hooks")
	name, free := s.name("job"), s.name("free")
	s.holdAfterAWait(a, name, time.Hour, 0).finish()
	s.free(name)

	refused := s.proxy.Inject(faultproxy.First(renewals), faultproxy.Refuse("no_leader"))
	lease := a.hold(free, longTTL)
	s.renewed(lease)
	refused.Landed(s)
	s.stillHolds(lease, free)
	lease.finish()
}
