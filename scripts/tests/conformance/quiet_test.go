//go:build conformance && linux

package conformance

import (
	"fmt"
	"strings"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

func onlyAFirstRenewalCanWait(s *scene) {
	refused := s.proxy.Inject(faultproxy.First(renewals), faultproxy.Refuse(wire.CodeNoLeader))
	lease := s.connect().hold(s.name("job"), 10*time.Second)
	equal(s, "the first attempt's header", refused.Landed(s).Header.Get(wire.HeaderCanWait), "true")
	s.renewedSince(lease, time.Time{})
	equal(s, "the retry's header", s.proxy.Seen(renewals)[1].Header.Get(wire.HeaderCanWait), "")
	lease.finish()
}

func renewalsReplacePolls(s *scene) {
	a, _ := s.connectOverTLS()
	a.get(s.name("k")).want("ok") // the TTL counts from before the first handshake, which is slow on a busy machine
	lease := a.hold(s.name("job"), 9*time.Second)
	poll.Eventually(s.timed(), "the holder is connected to every node, and has stopped polling", func() bool {
		lease.running()
		polls := s.proxy.Seen(members)
		quiet := len(polls) > 0 && time.Since(polls[len(polls)-1].Arrived) > 9*time.Second
		return quiet && s.frontsWith(faultproxy.Everything) == len(s.cluster.Nodes)
	})

	before := len(s.proxy.Seen(members))
	s.proxy.Inject(renewals, func(x *exchange) {
		answer := x.Ask(x.Context())
		if answer.Status != 0 {
			answer.Header.Set(wire.HeaderMembers, "others")
		}
		x.Reply(answer)
	})
	poll.Eventually(s, "it polls after a change", func() bool {
		lease.running()
		return len(s.proxy.Seen(members)) > before
	})
	lease.finish()
}

// occupyDescriptors lets the adapter start with so many of its 256 descriptors in use.
func (s *scene) occupyDescriptors(count int) {
	occupy := fmt.Sprintf(`ulimit -n 256; for fd in {3..%d}; do eval "exec $fd</dev/null"; done; exec sh -c "$0"`, count-1)
	s.command = "exec bash -c '" + occupy + "' '" + strings.ReplaceAll(s.command, "'", `'\''`) + "'"
}

func noSparesWithFewDescriptors(s *scene) {
	s.occupyDescriptors(140)
	a, _ := s.connectOverTLS()
	lease := a.hold(s.name("job"), time.Hour)
	poll.Eventually(s, "the holder polls five times", func() bool { return len(s.proxy.Seen(members)) >= 5 })
	if pinged := s.frontsWith(faultproxy.PathEndsWith("/livez")); pinged > 1 { // one may be for a slow answer
		s.timed().Errorf("it has pinged %d nodes", pinged)
	}
	lease.finish()
}

func sparesAreClosed(s *scene) {
	s.occupyDescriptors(196)
	a, _ := s.connectOverTLS()
	lease := a.hold(s.name("job"), time.Hour)
	s.visitAllNodes(a)
	onOld := s.onOpenConnections()
	polls := len(s.proxy.Seen(members))
	poll.Eventually(s, "the holder polls four times", func() bool { return len(s.proxy.Seen(members)) >= polls+4 })

	since := time.Now()
	s.visitAllNodes(a)
	kept := s.frontsWith(func(x *exchange) bool { return onOld(x) && x.Arrived.After(since) })
	if kept > 1 {
		s.timed().Errorf("it has kept its connections to %d nodes", kept)
	}
	lease.finish()
}
