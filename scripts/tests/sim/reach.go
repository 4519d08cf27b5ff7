package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// dnsDelay is how long names lead to the wrong nodes, and dnsHealBound how soon all must work after that.
	dnsDelay     = 5 * time.Second
	dnsHealBound = 15 * time.Second
)

// firewall is passed by all that arrives at a host's two ports, but not by the replies to its own calls.
func (n *network) firewall(host string) *link { return n.link("anybody", "the ports of "+host) }

// firewallAny lets a firewall meet other faults.
func firewallAny(w *world, r *rand.Rand) bool {
	return w.severed([]*link{w.net.firewall(w.victims(r)[0].name)}, between(r, time.Second, 7*time.Second))
}

// firewallLeader drops all that arrives at the leader, long after its followers have first reached it.
func firewallLeader(w *world, _ *rand.Rand) bool {
	w.calm()
	h := w.awaitCalm()
	if h == nil {
		return false
	}
	firewall := w.net.firewall(h.name)
	before := firewall.heldBack()
	firewall.cut()
	defer firewall.heal()
	w.expect(w.reportTime(), "another node leads in place of "+h.name, func() bool {
		l := w.leader()
		return l != nil && l != h && w.recorded(l)
	})
	return firewall.heldBack() > before
}

// restartWithLateDNS restarts all nodes while the name of each one's API still leads to another.
func restartWithLateDNS(w *world, _ *rand.Rand) bool {
	if !w.calm() {
		return false
	}
	wrong := map[string]string{}
	for i, h := range w.hosts {
		h.crash()
		wrong[h.name] = w.hosts[(i+1)%len(w.hosts)].name
	}
	before := w.net.misled.Load()
	w.net.outdatedDNS.Store(&wrong)
	for _, h := range w.hosts {
		w.must(h.start())
	}
	for began := time.Now(); time.Since(began) < dnsDelay; time.Sleep(time.Second / 2) {
		w.allServe() // fills the nodes' pools
	}
	w.net.outdatedDNS.Store(nil)
	w.expect(dnsHealBound, "every node reaches the leader, which finds all healthy", w.allServe)
	return w.net.misled.Load() > before
}

// allServe asks every node for the status, and reports whether each has a leader and only healthy nodes.
func (w *world) allServe() bool {
	all := true
	for _, h := range w.hosts {
		s := w.statusAt(h)
		if s == nil || s.Leader == "" || slices.ContainsFunc(s.Nodes, func(n wire.Node) bool { return !n.Healthy }) {
			all = false
		}
	}
	return all
}
