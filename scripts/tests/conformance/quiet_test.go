//go:build conformance && linux

package conformance

import (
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

func noSparesWithFewDescriptors(s *scene) {
	const occupy = `ulimit -n 256; for fd in {3..140}; do eval "exec $fd</dev/null"; done; exec sh -c "$0"`
	s.command = "exec bash -c '" + occupy + "' '" + strings.ReplaceAll(s.command, "'", `'\''`) + "'"
	a, _ := s.connectOverTLS()
	lease := a.hold(s.name("job"), time.Hour)
	poll.Eventually(s, "the holder polls five times", func() bool { return len(s.proxy.Seen(members)) >= 5 })
	if pinged := s.frontsWith(faultproxy.PathEndsWith("/livez")); pinged > 1 { // one may be for a slow answer
		s.timed().Errorf("it has pinged %d nodes", pinged)
	}
	lease.finish()
}
