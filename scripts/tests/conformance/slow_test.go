//go:build conformance && linux

package conformance

import (
	"net/http"
	"slices"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// slowness is longer than our clients wait for one node.
const slowness = 2200 * time.Millisecond

func isOpen(x *exchange) bool { return !x.Closed() }

// Every renewal succeeds, but late. The lease outlives its grant, and the first renewal, too.
func slowRenewals(ttl, delay time.Duration) func(*scene) {
	return func(s *scene) {
		name := s.name("job")
		slow := s.proxy.Inject(renewals, faultproxy.Delay(delay))
		lease := s.connect().hold(name, ttl)
		for end := time.Now().Add(ttl + ttl/3); time.Now().Before(end); {
			s.renewed(lease)
		}
		slow.Applied(s.timed())
		s.stillHolds(lease, name)
		lease.finish()
	}
}

// The first renewal is answered long after the next was sent. Nothing else is.
func overdueRenewalCountsFromItsSending(s *scene) {
	const ttl = 12 * time.Second
	name := s.name("job")
	hung := s.proxy.Inject(renewals, faultproxy.Hang)
	slow := s.proxy.Inject(faultproxy.First(renewals), faultproxy.After(func(x *exchange) {
		time.Sleep(time.Until(x.Arrived.Add(ttl / 3)))
		x.Reply(x.Answer())
	}))
	lease := s.connect().hold(name, ttl)
	granted := time.Now()
	slow.Applied(s.timed())
	time.Sleep(time.Until(granted.Add(ttl)))
	lease.about("check").want("ok")
	hung.Landed(s.timed())
	s.take(name)
	lease.about("check").want("lost")
	lease.want("lost")
	s.noneOpen(hung)
}

func slowRenewalsEndWithTheLease(s *scene) {
	hung := s.proxy.Inject(renewals, faultproxy.Hang)
	lease := s.connect().hold(s.name("job"), longTTL)
	poll.Eventually(s.TB, "two renewals are open", func() bool {
		lease.running()
		return len(s.proxy.Seen(func(x *exchange) bool { return renewals(x) && isOpen(x) })) >= 2
	})
	lease.finish()
	s.noneOpen(hung)
}

// noneOpen waits until the client has closed the requests that a fault has met. A timeout of theirs would be too late.
func (s *scene) noneOpen(f *fault) {
	poll.Within(s.timed(), 10*time.Second, "the client closes its attempts", func() bool { return !slices.ContainsFunc(f.Hits(), isOpen) })
}

// The wait is long enough to be probed, and the probes are slow, too.
func everyRequestIsSlow(s *scene) {
	name, key, from := s.name("job"), s.name("k"), s.index()
	token := s.take(name)
	slow := s.proxy.Inject(faultproxy.Everything, faultproxy.Delay(slowness))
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
	equal(s.timed(), "a slow release was answered", slices.ContainsFunc(slow.Hits(), func(x *exchange) bool {
		return releases(x) && x.Status() == http.StatusOK
	}), true)
	equal(s, "the value", s.value(key), "v")
	s.sawAll(watch, from)
}

func slowAcquire(s *scene) {
	slow := s.proxy.Inject(acquires, faultproxy.Delay(slowness))
	lease := s.connect().ask(s.name("job"), longTTL, 0)
	lease.token()
	slow.Applied(s.timed())
	lease.finish()
}
