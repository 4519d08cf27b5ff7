package fsm

// Refound gives the state a new cluster id and removes all members, so that the lost members
// can't act for the recovered cluster. Recovery calls it on a stopped node's state, after Jump
// and between two calls of Apply.
func (s *State) Refound(clusterID string) {
	for _, n := range s.Nodes() {
		s.putNode(n.Name, nil)
	}
	s.clusterID = clusterID
}

// LongestTTLMS returns the longest TTL and the longest grace among all holders, recorded former
// holders and waiters. It scans all of them.
func (s *State) LongestTTLMS() (ttl, grace uint64) {
	note := func(t, g uint64) { ttl, grace = max(ttl, t), max(grace, g) }
	s.leases.Scan(func(_ string, l *Lease) bool {
		for _, h := range l.Holders {
			note(h.TTLMS, h.GraceMS)
		}
		if l.former != nil {
			note(l.former.TTLMS, l.former.GraceMS)
		}
		return true
	})
	s.AllWaiters(func(w *Waiter) bool {
		note(w.Acquire.TtlMs, w.Acquire.GraceMs)
		return true
	})
	return ttl, grace
}
