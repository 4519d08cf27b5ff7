package client

import (
	"time"

	"fencepost/httpapi/wire"
)

// A fixtureKeeper gives package fenceposttest access to a client's keeper, which renews its leases. When a test revokes
// a lease or replaces its holder, the client then learns immediately what its next renewal would have told it.
type fixtureKeeper struct{ keeper *keeper }

// Revoke marks the lease as lost, as a refused renewal would.
func (f fixtureKeeper) Revoke(name string, token uint64) {
	f.withHeldLease(name, token, func(l *Lease) {
		l.endConfirmed = true // the cluster has ended the lease, so Release need not send a request
		f.keeper.lose(l, l.lostError(wire.ReasonReleased))
	})
}

// Extend moves the lease's deadline, as a renewal for d would.
func (f fixtureKeeper) Extend(name string, token uint64, d time.Duration) {
	f.withHeldLease(name, token, func(l *Lease) { l.extendDeadline(f.keeper.caller.Now(), d) })
}

// withHeldLease calls change for the lease with this name and token, with the keeper's mutex locked.
// It does nothing if the client does not hold that lease.
func (f fixtureKeeper) withHeldLease(name string, token uint64, change func(*Lease)) {
	k := f.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	for l := range k.leases {
		if l.Name() != name || l.Token() != token {
			continue
		}
		k.loseIfExpired(l, k.caller.Now())
		if l.endCause == nil {
			change(l)
		}
	}
}
