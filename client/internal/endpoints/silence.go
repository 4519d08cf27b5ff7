package endpoints

import (
	"slices"
	"time"

	"fencepost/client/internal/transport"
)

// This file decides which idle connections to close when a request gets no answer on a connection that worked before.
// There are two possible causes. If the node is slow or hangs, the connections to the other nodes are worth keeping. If
// a NAT or a firewall has dropped the connection, it has probably dropped them all, and the next attempt needs a new
// one. A network check tells the two apart: it pings another node on an existing connection.
//
// s.all lists the endpoints, and s.networkOKUntil is the time until which the last successful network check is valid.

// checkValidTimeouts is how long a successful network check stays valid, as a multiple of the unanswered request's
// timeout. So all retries of one renewal need only one ping. The check also stops being valid when a call is answered.
const checkValidTimeouts = 4

// CheckNetwork starts a network check in the background: it pings the next endpoint after e that has an idle
// connection. It does nothing if an earlier check is still valid, or a ping is in flight. Call it when a request to e
// has had no answer for half of its timeout.
func (s *Set) CheckNetwork(e *Endpoint, timeout time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Now().Before(s.networkOKUntil) || s.isPinging() {
		return
	}
	for _, other := range othersAfter(e, s.all) {
		if other.HTTP.HasIdle() {
			// WithoutDial forbids a new connection, which would say nothing about the old ones.
			s.ping(transport.WithoutDial(s.tasks.Context()), other, checkValidTimeouts*timeout)
			return
		}
	}
}

// CloseSuspects closes the idle connections to e, and retires its stream, which then takes no new operations. Unless
// the network is known to work, it does the same for all other endpoints. Call it when a request to e has had no answer
// for its whole timeout.
func (s *Set) CloseSuspects(e *Endpoint, timeout time.Duration) {
	suspects := []*Endpoint{e}
	s.mu.Lock()
	if !s.networkWorks(e, timeout) {
		suspects = append(suspects, othersAfter(e, s.all)...)
	}
	s.mu.Unlock()
	for _, suspect := range suspects {
		suspect.Stream.Retire()
		suspect.HTTP.DiscardIdle()
	}
}

// networkWorks reports whether a network check is still valid, or a node other than e has answered within the last half
// of timeout. An earlier answer proves nothing: it may have passed the NAT just before the NAT dropped the connections.
// The caller holds the mutex.
func (s *Set) networkWorks(e *Endpoint, timeout time.Duration) bool {
	now := time.Now()
	answeredRecently := func(other *Endpoint) bool { return other != e && now.Sub(other.answeredAt) < timeout/2 }
	return now.Before(s.networkOKUntil) || slices.ContainsFunc(s.all, answeredRecently)
}

// isPinging reports whether a ping to any endpoint is in flight. The caller holds the mutex.
func (s *Set) isPinging() bool {
	return slices.ContainsFunc(s.all, func(e *Endpoint) bool { return e.pinging })
}

// othersAfter returns the endpoints of list other than e. It begins with the one that follows e, and wraps around.
func othersAfter(e *Endpoint, list []*Endpoint) []*Endpoint {
	i := slices.Index(list, e)
	if i < 0 {
		return list
	}
	return slices.Concat(list[i+1:], list[:i])
}
