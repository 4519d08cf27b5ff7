package endpoints

import (
	"slices"
	"time"

	"fencepost/client/internal/transport"
)

// Silence on a connection that has worked before has two causes. If the node is slow or hangs, the
// connections to the other nodes are worth keeping. If a NAT or a firewall has forgotten the connection, it
// has probably forgotten them all, and the next attempt needs a new one. A ping tells the two apart.

// checkLasts is for how many timeouts an answered ping counts, unless a call is answered first.
// So the retries of one renewal need only one ping.
const checkLasts = 4

// CheckNetwork is for a request that has had no answer from e for half its timeout. It pings the next node
// to which there is an idle connection, unless a recent check still counts.
func (s *Set) CheckNetwork(e *Endpoint, timeout time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Now().Before(s.checkedUntil) || s.isPinging() {
		return
	}
	for _, other := range after(e, s.all) {
		if other.HTTP.HasIdle() {
			s.ping(transport.WithoutDial(s.tasks.Context()), other, checkLasts*timeout)
			return
		}
	}
}

// CloseSuspects is for a request that has had no answer from e for its timeout. It closes the idle
// connections to e, and all others unless the network is known to work.
func (s *Set) CloseSuspects(e *Endpoint, timeout time.Duration) {
	suspects := []*Endpoint{e}
	s.mu.Lock()
	if !s.networkWorks(e, timeout) {
		suspects = append(suspects, after(e, s.all)...)
	}
	s.mu.Unlock()
	for _, suspect := range suspects {
		suspect.Stream.Retire()
		suspect.HTTP.DiscardIdle()
	}
}

// networkWorks reports whether a recent check still counts, or another node has answered in the second half of
// the timeout. An earlier answer may have passed the NAT just before it forgot. The caller holds the mutex.
func (s *Set) networkWorks(e *Endpoint, timeout time.Duration) bool {
	now := time.Now()
	heard := func(other *Endpoint) bool { return other != e && now.Sub(other.heardAt) < timeout/2 }
	return now.Before(s.checkedUntil) || slices.ContainsFunc(s.all, heard)
}

// isPinging needs the mutex.
func (s *Set) isPinging() bool {
	return slices.ContainsFunc(s.all, func(e *Endpoint) bool { return e.pinging })
}

// after returns the endpoints of a list other than e, beginning with the one that follows it.
func after(e *Endpoint, list []*Endpoint) []*Endpoint {
	i := slices.Index(list, e)
	if i < 0 {
		return list
	}
	return slices.Concat(list[i+1:], list[:i])
}
