package fsm

// Refound turns the state of a cluster's surviving node into that of a new cluster, as part of a recovery. It gives the
// state a new cluster id and removes all members, so that the lost members can't act for the recovered cluster.
// Recovery calls it on a stopped node's state, after it has made the index jump, and between two calls of Apply.
func (s *State) Refound(clusterID string) {
	for _, n := range s.Nodes() {
		s.deleteNode(n.Name)
	}
	s.clusterID = clusterID
}

// LongestTTLAndGraceMS returns the longest TTL and the longest grace among all holders, former holders and waiters, for the
// report of a recovery. It scans all of them.
func (s *State) LongestTTLAndGraceMS() (ttl, grace uint64) {
	consider := func(t, g uint64) { ttl, grace = max(ttl, t), max(grace, g) }
	s.leases.Scan(func(_ string, l *Lease) bool {
		for _, h := range l.Holders {
			consider(h.TTLMS, h.GraceMS)
		}
		if l.former != nil {
			consider(l.former.TTLMS, l.former.GraceMS)
		}
		return true
	})
	s.AllWaiters(func(w *Waiter) bool {
		consider(w.Acquire.TtlMs, w.Acquire.GraceMs)
		return true
	})
	return ttl, grace
}
