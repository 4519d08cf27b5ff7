//go:build conformance && linux

package conformance

import (
	"net/http"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// onOpenConnections matches the requests on the connections that have been used so far.
func (s *scene) onOpenConnections() faultproxy.Match {
	open := map[string]bool{}
	for _, x := range s.proxy.Seen(faultproxy.Everything) {
		open[x.RemoteAddr] = true
	}
	return func(x *exchange) bool { return open[x.RemoteAddr] }
}

// behindOneAddress leaves the client no way in but the address that it returns.
func (s *scene) behindOneAddress() fields {
	s.proxy.Inject(members, faultproxy.ErrorPage(http.StatusNotFound))
	return fields{"endpoints": s.proxy.Fronts()[0].URL()}
}

func cutOffNodeBehindABalancer(s *scene) {
	lease := s.connect(s.behindOneAddress()).hold(s.name("job"), 10*time.Second)
	s.renewed(lease)
	header := http.Header{"Content-Type": {wire.ContentTypeProblem}, wire.HeaderNode: {"n1"}}
	refused := s.proxy.Inject(s.onOpenConnections(), func(x *exchange) {
		x.Reply(&faultproxy.Answer{Status: 503, Header: header, Close: true, Body: []byte(`{"status":503,"code":"no_leader"}`)})
	})
	refused.Landed(s)
	s.renewed(lease)
	lease.finish()
}

func ingressLosesItsRoute(s *scene) {
	from := s.index()
	token := s.take(s.name("wanted"))
	waiter := s.connect()
	watcher := s.connect()
	holder := s.connect()
	wait := waiter.ask(s.name("wanted"), time.Hour, forever)
	s.queue(s.name("wanted"), 1)
	poll.Eventually(s, "the waiter polls twice", func() bool { return len(s.proxy.Seen(members)) > 1 })
	watch := watcher.send("watch", fields{"prefix": s.prefix, "from": from})
	watch.next(0)
	lease := holder.hold(s.name("job"), 18*time.Second)

	noRoute := s.proxy.Inject(faultproxy.Everything, faultproxy.ErrorPage(http.StatusNotFound))
	s.proxy.Down()
	s.must(s.proxy.Up())
	waiter.awaitLog("proxy", "not", "fencepost")
	watcher.awaitLog("proxy", "not", "fencepost")
	holder.awaitLog("proxy", "not", "fencepost")
	holder.get(s.name("k")).want("refused")
	noRoute.Remove()

	s.renewed(lease)
	lease.finish()
	s.release(s.name("wanted"), token)
	wait.token()
	wait.finish()
	s.sawAll(watch, from)
}

// secondEndpointHasNoRoute fails the only endpoint that the client has used, while its other one answers 404.
// With swap, only that other one works afterwards.
func secondEndpointHasNoRoute(failure faultproxy.Action, swap bool) func(*scene) {
	return func(s *scene) {
		used := s.proxy.Fronts()[0]
		s.addFront(strings.Replace(used.Node, "127.0.0.1", "localhost", 1), nil) // so that no hint names it as the leader
		unused := s.proxy.Fronts()[len(s.cluster.Nodes)]
		s.proxy.Inject(members, faultproxy.ErrorPage(http.StatusNotFound))
		noRoute := s.proxy.Inject(func(x *exchange) bool { return x.Front == unused }, faultproxy.ErrorPage(http.StatusNotFound))
		from := s.index()
		token := s.take(s.name("wanted"))
		a := s.connect(fields{"endpoints": used.URL() + "," + unused.URL()})
		watch := a.send("watch", fields{"prefix": s.prefix, "from": from})
		watch.next(0)
		wait := a.ask(s.name("wanted"), time.Hour, forever)
		s.queue(s.name("wanted"), 1)
		lease := a.hold(s.name("job"), 24*time.Second)

		outage := s.proxy.Inject(func(x *exchange) bool { return x.Front == used }, failure)
		s.proxy.Down()
		s.must(s.proxy.Up())
		poll.Eventually(s, "a renewal is retried", func() bool {
			wait.running()
			watch.running()
			return len(s.proxy.Seen(renewals)) > 3
		})
		noRoute.Landed(s)
		outage.Landed(s)
		if swap {
			noRoute.Remove()
		} else {
			outage.Remove()
		}

		s.renewedSince(lease, time.Now())
		lease.finish()
		s.release(s.name("wanted"), token)
		wait.token()
		wait.finish()
		s.sawAll(watch, from)
	}
}

// Without a majority, no other node behind the address could do better.
func errorsCostFewConnections(s *scene) {
	const attempts = 10
	a := s.connect(s.behindOneAddress())
	refused := s.proxy.Inject(to(s.name("k")), faultproxy.Refuse(wire.CodeNoLeader))
	get := a.get(s.name("k"))
	poll.Eventually(s, "the client keeps trying", func() bool { return len(refused.Hits()) >= attempts })
	refused.Remove()
	get.want("ok")
	connections := map[string]bool{}
	hits := refused.Hits()[:attempts]
	for _, x := range hits {
		connections[x.RemoteAddr] = true
	}
	took := hits[attempts-1].Arrived.Sub(hits[0].Arrived)
	if len(connections) > 4+int(took.Seconds()) {
		s.timed().Errorf("%d attempts in %s used %d connections", attempts, took, len(connections))
	}
}

func recordOutlastsALostRoute(s *scene) {
	a := s.connect()
	job := a.once(s.name("job"), fields{"for": "monday"})
	job.token()
	noRoute := s.proxy.Inject(to(s.name("job/once")), faultproxy.ErrorPage(http.StatusNotFound))
	job.about("finish")
	poll.Eventually(s, "the record is sent to each address, and again", func() bool {
		job.running()
		return len(noRoute.Hits()) > len(s.cluster.Nodes)
	})
	a.awaitLog("proxy", "not", "fencepost")
	noRoute.Remove()
	job.want("ok")
	equal(s, "another machine repeats the job", s.runsHere(s.name("job"), client.Once{For: "monday"}), false)
}

func ingressThatNeverHadARoute(s *scene) {
	s.proxy.Inject(faultproxy.Everything, faultproxy.ErrorPage(http.StatusNotFound))
	a := s.connect()
	a.ask(s.name("job"), time.Hour, forever).want("refused")
	a.send("watch", fields{"prefix": s.prefix, "from": s.index()}).want("refused")
}

// A wait would not notice a forgotten connection, because it expects silence.
func waitAfterAnIdleTime(s *scene) {
	a := s.connect(s.behindOneAddress())
	slow := s.proxy.Inject(acquires, faultproxy.Delay(300*time.Millisecond)) // so that each has its own connection
	var first []*call
	for _, name := range []string{"a", "b", "c"} {
		first = append(first, a.ask(s.name(name), time.Hour, forever))
	}
	for _, lease := range first {
		lease.token()
		lease.finish()
	}
	slow.Remove()
	time.Sleep(7 * time.Second) // the idle time

	nat := s.proxy.Inject(s.onOpenConnections(), faultproxy.Hang)
	lease := a.ask(s.name("job"), time.Hour, forever)
	lease.token()
	nat.Remove()
	for _, x := range nat.Hits() {
		if acquires(x) {
			s.timed().Errorf("the wait was sent on a forgotten connection")
		}
	}
	lease.finish()
}
