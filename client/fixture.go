package client

import (
	"time"

	"fencepost/httpapi/wire"
)

// fixtureKeeper lets package fenceposttest tell a client at once what its next renewal would.
type fixtureKeeper struct{ keep *keeper }

func (f fixtureKeeper) Revoke(name string, token uint64) {
	f.with(name, token, func(l *Lease) {
		l.gone = true
		f.keep.lose(l, l.lossBy(wire.ReasonReleased))
	})
}

func (f fixtureKeeper) Extend(name string, token uint64, d time.Duration) {
	f.with(name, token, func(l *Lease) { l.granted(f.keep.caller.Now(), d) })
}

// with calls change under the keeper's mutex, if the lease is held.
func (f fixtureKeeper) with(name string, token uint64, change func(*Lease)) {
	k := f.keep
	k.mu.Lock()
	defer k.mu.Unlock()
	for l := range k.leases {
		if l.Name() != name || l.Token() != token {
			continue
		}
		k.expire(l, k.caller.Now())
		if l.ended == nil {
			change(l)
		}
	}
}
