//go:build conformance && linux

package conformance

import (
	"net/http"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
)

func lostAnswers(s *scene) { s.everyChangeOnce(faultproxy.LoseOneSuccess) }
func duplicateRequests(s *scene) {
	s.everyChangeOnce(func() faultproxy.Action { return faultproxy.Duplicate })
}

// everyChangeOnce makes each kind of change under a fault. Each has one effect, and the client learns of it.
func (s *scene) everyChangeOnce(do func() faultproxy.Action) {
	a, name, key := s.connect(), s.name("job"), s.name("k")
	from := s.index()
	keys := map[string]bool{}
	under := func(m faultproxy.Match, change func()) *faultproxy.Answer {
		f := s.proxy.Inject(m, do())
		change()
		answer, attempts := f.Applied(s.timed()), f.Hits()
		f.Remove()
		for _, x := range attempts {
			if x.Key() == "" || keys[x.Key()] {
				s.Fatalf("%s %s has no Idempotency-Key of its own: %q", x.Method, x.URL, x.Key())
			}
			if x.Key() != attempts[0].Key() {
				s.Fatalf("%s %s was retried with a new key", x.Method, x.URL)
			}
		}
		keys[attempts[0].Key()] = true
		return answer
	}

	// A slow attempt of the put may still arrive during the delete.
	using := func(method string) faultproxy.Match {
		return func(x *exchange) bool { return x.Method == method && to(key)(x) }
	}
	var lease *call
	var put line
	granted := under(acquires, func() { lease = a.ask(name, time.Hour, 0); lease.next(0) })
	equal(s, "the token", lease.token(), granted.Number("token"))
	written := under(using(http.MethodPut), func() { put = lease.put(key, "v", fields{"if_version": 0}).want("ok") })
	equal(s, "the version", put.Version, written.Number("version"))
	under(using(http.MethodDelete), func() { lease.about("delete", fields{"key": key, "if_version": put.Version}).want("ok") })
	under(txns, func() { lease.about("txn", fields{"ops": []client.TxnOp{client.PutOp(key, []byte("w"))}}).want("ok") })
	under(releases, func() { lease.finish() })

	token := s.take(name)
	granted = under(acquires, func() {
		lease = a.ask(name, time.Hour, forever)
		s.queue(name, 1)
		s.release(name, token)
		lease.next(0)
	})
	equal(s, "the waiter's token", lease.token(), granted.Number("token"))
	equal(s, "the events", s.story(from), "granted put deleted put released granted queued released granted")
}

// The first attempt reaches the node when the retry has succeeded, and a newer value is there.
func lateRequest(s *scene) {
	lease, key := s.connect().hold(s.name("job"), time.Hour), s.name("k")
	late := s.proxy.Inject(faultproxy.First(to(key)), faultproxy.Reset)
	lease.put(key, "old").want("ok")
	lease.put(key, "new").want("ok")
	// It gets its first outcome, or key_expired if its lane has gone on to the newer write (P11).
	if status := s.deliver(late.Landed(s)); status != http.StatusGone {
		equal(s, "the status of the late attempt", status, 200)
	}
	equal(s, "the value", s.value(key), "new")
}

// badNode is the case for one kind of bad node.
func badNode(do faultproxy.Action) func(*scene) {
	return func(s *scene) {
		for _, wait := range []time.Duration{0, forever} {
			name := s.name(wait.String())
			bad := s.proxy.Inject(faultproxy.BadNodes(1, acquires), do)
			lease := s.connect().ask(name, time.Hour, wait)
			lease.token()
			bad.Landed(s)
			bad.Remove()

			bad = s.proxy.Inject(faultproxy.BadNodes(2, to(name)), do)
			lease.put(name, "v").want("ok")
			bad.Landed(s)
			bad.Remove()
		}
	}
}
