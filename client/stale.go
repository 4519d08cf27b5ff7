package client

// LostStale is the reason of a [LostError] after [Lease.ReportStale].
const LostStale = "stale"

// Slots returns how many slots the lease has: 1, unless it was acquired with [Slots].
func (l *Lease) Slots() uint64 { return max(l.grant.Slots, 1) }

// ReportStale tells the client that your storage has refused the lease's token as stale. The lease is lost at once,
// with the reason [LostStale], and is no longer renewed. ReportStale does nothing if the lease has already ended.
// If you write through package fencepost/guard, its database handle calls ReportStale for you.
func (l *Lease) ReportStale() {
	k := l.c.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lose(l, l.lostError(LostStale))
}
