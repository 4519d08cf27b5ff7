package partition

import (
	"context"
	"errors"
	"time"

	"fencepost/client"
	"fencepost/client/internal/retry"
)

// This file protects a group from a worker that crashes and restarts in a loop.
//
// A crashed worker stays a member for a TTL, and nobody works on its share. If it joined again at every restart, its
// dead memberships would soon own most partitions. So before a worker joins, it waits until each member that joined
// recently has renewed or left, because any of them may be its own crashed predecessor. New members renew often,
// to keep that wait short.
//
// This only delays joining, and does not affect the assignment. So a group may also have workers that skip this wait.

const (
	// A member counts as new until it has renewed newMemberRenewals times, which takes about a TTL.
	newMemberRenewals = 16
	// The pauses between a new member's renewals double from firstRenewalPause to a tenth of the TTL.
	firstRenewalPause = 50 * time.Millisecond
	// keepTTL asks Renew for the TTL that the lease already has.
	keepTTL time.Duration = 0
)

// awaitNewMembers waits until each member that is new at the time of the call has renewed or left, but for at most
// a TTL. It also returns if reading the members fails: if that failure lasts, the worker can't join anyway.
func (w *worker) awaitNewMembers(ctx context.Context) {
	// unproven has the new members that have not renewed since the first read: for each token, its count of renewals.
	// It is nil before the first read.
	var unproven map[uint64]uint64
	loop := requestLoop()
	loop.RepeatUntil(ctx, func() bool {
		members, err := w.group.client.GetLease(ctx, w.group.membersLease())
		if errors.Is(err, client.ErrUnavailable) {
			w.warn(ctx, "reading the members failed", err)
		}
		if err != nil {
			return true
		}
		stillUnproven := make(map[uint64]uint64)
		for _, m := range members.Holders {
			renewals, wasUnproven := unproven[m.Token]
			isNew := unproven == nil && m.Renewals < newMemberRenewals
			notRenewedSince := wasUnproven && m.Renewals == renewals
			if isNew || notRenewedSince {
				stillUnproven[m.Token] = m.Renewals
			}
		}
		unproven = stillUnproven
		return len(unproven) == 0 || loop.Elapsed() >= w.ttl
	})
}

// renewWhileNew makes extra renewals after joining, which show starting workers that this member is alive.
func (w *worker) renewWhileNew(ctx context.Context, member *client.Lease) {
	pauses := retry.Backoff{First: firstRenewalPause, Max: w.ttl / 10}
	for range newMemberRenewals {
		if closedWithin(ctx.Done(), pauses.Next()) { // pause, but stop if ctx is done
			return
		}
		// A failure only makes others wait longer. The client's own renewals keep the lease, and report its loss.
		_, _ = w.group.client.Renew(ctx, member.Name(), member.Token(), keepTTL)
	}
}
