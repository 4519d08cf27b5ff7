//go:build conformance && linux

package conformance

import (
	"net/http"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
)

// lead begins the client's call for a leader.
func (a *adapter) lead(name string, ttl time.Duration) *call {
	c := a.needs("lead").send("lead", acquisition(name, ttl, forever))
	c.mayRunOut = c.sent.Add(ttl / 2)
	return c
}

func candidateStopsWhileItWaits(s *scene) {
	name := s.name("job")
	token := s.take(name)
	candidate := s.connect().lead(name, time.Hour)
	s.queue(name, 1)
	candidate.about("cancel")
	candidate.wantBeforeWork("cancelled")
	s.queue(name, 0)
	s.release(name, token)
	s.free(name)
}

func candidateStopsWhileItLeads(s *scene) {
	name := s.name("job")
	from := s.index()
	candidate := s.connect().lead(name, time.Hour)
	candidate.token()
	candidate.about("cancel")
	candidate.want("cancelled")
	s.free(name)
	equal(s, "the events", s.story(from), "granted released")
}

// On a slow machine, the pause can be over before the stop comes. Then the step is repeated.
func candidateStopsWhileItPauses(s *scene) {
	limit := s.proxy.Inject(acquires, faultproxy.Refuse(wire.CodeTooManyRequests))
	s.until("no acquire follows the stop", func() bool {
		a := s.connect(impatient())
		candidate := a.lead(s.name("job"), time.Hour)
		a.awaitLog("again", "too_many_requests")
		asked := len(limit.Hits())
		candidate.about("cancel")
		candidate.wantBeforeWork("cancelled")
		return len(limit.Hits()) == asked
	})
}

// The adapter's work makes no request, so only the client's signal can end it.
func leaderThatOnlyBlocksLosesItsLease(s *scene) {
	name := s.name("job")
	candidate := s.connect().lead(name, 3*shortTTL)
	first := candidate.token()
	s.timed().release(name, first)
	if second := candidate.next(1); second.Event != "held" || second.Token <= first {
		s.Fatalf("got %s%s with token %d, want a new term after token %d", second.Event, second, second.Token, first)
	}
	candidate.about("cancel")
	candidate.want("cancelled")
	s.free(name)
}

func candidateThatNeverHadARoute(s *scene) {
	s.proxy.Inject(faultproxy.Everything, faultproxy.ErrorPage(http.StatusNotFound))
	s.connect().lead(s.name("job"), time.Hour).wantBeforeWork("refused")
}
