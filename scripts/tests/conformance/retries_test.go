//go:build conformance && linux

package conformance

import (
	"context"
	"net/http"
	"time"

	"fencepost/client"
)

func lostAnswers(s *scene)       { s.everyChangeOnce(loseOneSuccess) }
func duplicateRequests(s *scene) { s.everyChangeOnce(func() action { return duplicate }) }

// everyChangeOnce makes each kind of change under a fault. Each has one effect, and the client learns of it.
func (s *scene) everyChangeOnce(do func() action) {
	a, name, key := s.connect(), s.name("job"), s.name("k")
	from := s.index()
	keys := map[string]bool{}
	under := func(m match, change func()) *answer {
		f := s.proxy.inject(m, do())
		change()
		answer, attempts := f.applied(), f.hits()
		f.remove()
		for _, x := range attempts {
			if x.key() == "" || keys[x.key()] {
				s.Fatalf("%s %s has no Idempotency-Key of its own: %q", x.Method, x.URL, x.key())
			}
			if x.key() != attempts[0].key() {
				s.Fatalf("%s %s was retried with a new key", x.Method, x.URL)
			}
		}
		keys[attempts[0].key()] = true
		return answer
	}

	var lease *call
	var put line
	granted := under(acquires, func() { lease = a.ask(name, time.Hour, 0); lease.next(0) })
	equal(s, "the token", lease.token(), granted.field("token"))
	written := under(to(key), func() { put = lease.put(key, "v", fields{"if_version": 0}).want("ok") })
	equal(s, "the version", put.Version, written.field("version"))
	under(to(key), func() { lease.about("delete", fields{"key": key, "if_version": put.Version}).want("ok") })
	under(txns, func() { lease.about("txn", fields{"ops": []client.TxnOp{client.PutOp(key, []byte("w"))}}).want("ok") })
	under(releases, func() { lease.finish() })

	token := s.take(name)
	granted = under(acquires, func() {
		lease = a.ask(name, time.Hour, forever)
		s.queue(name, 1)
		s.release(name, token)
		lease.next(0)
	})
	equal(s, "the waiter's token", lease.token(), granted.field("token"))
	equal(s, "the events", s.story(from), "granted put deleted put released granted queued released granted")
}

// The first attempt reaches the node when the retry has succeeded, and a newer value is there.
func lateRequest(s *scene) {
	lease, key := s.connect().hold(s.name("job"), time.Hour), s.name("k")
	late := s.proxy.inject(first(to(key)), reset)
	lease.put(key, "old").want("ok")
	lease.put(key, "new").want("ok")
	// It gets its first outcome, or key_expired if its lane has gone on to the newer write (P11).
	if status := late.landed().ask(context.Background()).status; status != http.StatusGone {
		equal(s, "the status of the late attempt", status, 200)
	}
	equal(s, "the value", s.value(key), "new")
}

// badNode is the case for one kind of bad node.
func badNode(do action) func(*scene) {
	return func(s *scene) {
		for _, wait := range []time.Duration{0, forever} {
			name := s.name(wait.String())
			bad := s.proxy.inject(badNodes(1, acquires), do)
			lease := s.connect().ask(name, time.Hour, wait)
			lease.token()
			bad.landed()
			bad.remove()

			bad = s.proxy.inject(badNodes(2, to(name)), do)
			lease.put(name, "v").want("ok")
			bad.landed()
			bad.remove()
		}
	}
}
