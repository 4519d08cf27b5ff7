package endpoints

import "time"

// Silence on a connection that has worked before has two causes. If the node is slow or hangs, the
// connections to the other nodes are worth keeping. If a NAT or a firewall has forgotten the connection, it
// has probably forgotten them all, and the next attempt needs a new one. A ping tells the two apart.

// CheckOthers is for a request that has had no answer from e for a while, and is not overdue yet.
// It pings the other nodes on their idle connections, unless they have answered in that time.
func (s *Set) CheckOthers(e *Endpoint, silentFor time.Duration) {
	for _, other := range s.unheardFor(silentFor) {
		if other != e && other.HTTP.HasIdle() {
			s.ping(other)
		}
	}
}

// CloseUnproven is for a request that is overdue at e. It closes the idle connections of e, and of each
// node that has not answered in that time.
func (s *Set) CloseUnproven(e *Endpoint, silentFor time.Duration) {
	for _, suspect := range append(s.unheardFor(silentFor), e) {
		suspect.Stream.Retire()
		suspect.HTTP.DiscardIdle()
	}
}

func (s *Set) unheardFor(d time.Duration) (list []*Endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.all {
		if time.Since(e.heardAt) >= d {
			list = append(list, e)
		}
	}
	return list
}
