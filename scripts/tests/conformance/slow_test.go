//go:build conformance && linux

package conformance

import (
	"net/http"
	"slices"
	"time"

	"fencepost/scripts/testkit/poll"
)

// slowness is longer than our clients wait for one node.
const slowness = 2200 * time.Millisecond

// delayed passes a request on after a while, unless the client has hung up by then.
func delayed(d time.Duration) action {
	return func(x *exchange) {
		select {
		case <-time.After(d):
			pass(x)
		case <-x.Context().Done():
			reset(x)
		}
	}
}

func isOpen(x *exchange) bool { return !x.closed.Load() }

// Every renewal succeeds, but late. The lease outlives its grant, and the first renewal, too.
func slowRenewals(ttl, delay time.Duration) func(*scene) {
	return func(s *scene) {
		name := s.name("job")
		slow := s.proxy.inject(renewals, delayed(delay))
		lease := s.connect().hold(name, ttl)
		for end := time.Now().Add(ttl + ttl/3); time.Now().Before(end); {
			s.renewed(lease)
		}
		slow.applied()
		equal(s, "the holder's token", s.lease(name).Token, lease.token())
		lease.finish()
	}
}

// The first renewal is answered long after the next was sent. Nothing else is.
func overdueRenewalCountsFromItsSending(s *scene) {
	const ttl = 12 * time.Second
	name := s.name("job")
	hung := s.proxy.inject(renewals, hang)
	slow := s.proxy.inject(first(renewals), after(func(x *exchange) {
		time.Sleep(time.Until(x.arrived.Add(ttl / 3)))
		x.reply(x.answer.Load())
	}))
	lease := s.connect().hold(name, ttl)
	granted := time.Now()
	slow.applied()
	time.Sleep(time.Until(granted.Add(ttl)))
	lease.about("check").want("ok")
	hung.landed()
	s.take(name)
	lease.about("check").want("lost")
	lease.want("lost")
	s.noneOpen(hung)
}

func slowRenewalsEndWithTheLease(s *scene) {
	hung := s.proxy.inject(renewals, hang)
	lease := s.connect().hold(s.name("job"), longTTL)
	poll.Eventually(s.TB, "two renewals are open", func() bool {
		lease.running()
		return len(s.proxy.seen(func(x *exchange) bool { return renewals(x) && isOpen(x) })) >= 2
	})
	lease.finish()
	s.noneOpen(hung)
}

// noneOpen waits until the client has closed the requests that a fault has met. A timeout of theirs would be too late.
func (s *scene) noneOpen(f *fault) {
	poll.Within(s.TB, 10*time.Second, "the client closes its attempts", func() bool { return !slices.ContainsFunc(f.hits(), isOpen) })
}

// The wait is long enough to be probed, and the probes are slow, too.
func everyRequestIsSlow(s *scene) {
	name, key, from := s.name("job"), s.name("k"), s.index()
	token := s.take(name)
	slow := s.proxy.inject(everything, delayed(slowness))
	a := s.connect()
	lease := a.ask(name, 2*longTTL, patience)
	watch := a.send("watch", fields{"prefix": s.name(""), "from": from})
	s.queue(name, 1)
	time.Sleep(2 * slowness)
	s.release(name, token)
	lease.token()
	lease.put(key, "v", fields{"if_version": 0}).want("ok")
	lease.put(key, "w", fields{"if_version": 0}).want("refused version_mismatch")
	a.get(key).want("ok")
	lease.finish()
	equal(s, "a slow release was answered", slices.ContainsFunc(slow.hits(), func(x *exchange) bool {
		return releases(x) && x.status.Load() == http.StatusOK
	}), true)
	equal(s, "the value", s.value(key), "v")
	s.sawAll(watch, from)
}

func slowAcquire(s *scene) {
	slow := s.proxy.inject(acquires, delayed(slowness))
	lease := s.connect().ask(s.name("job"), longTTL, 0)
	lease.token()
	slow.applied()
	lease.finish()
}
