package partition

import (
	"context"
	"errors"
	"time"

	"fencepost/client"
	"fencepost/client/internal/retry"
)

// A worker that crashes stays a member for a TTL, and its share is idle. If it joined at every restart,
// dead members would soon have most partitions. So a starting worker first waits for each new member to
// renew or expire, since any of them may be its own last run. New members renew often to keep that wait short.
//
// Only the time of joining depends on this. The assignment does not, so workers without it can share the group.

const (
	// A member is new until it has renewed so often, which takes about a TTL.
	newMemberRenewals = 16
	// The pauses between a new member's renewals double from firstRenewalPause to a tenth of the TTL.
	firstRenewalPause = 50 * time.Millisecond
)

// awaitNewMembers returns when each member that is new now has renewed or left, or after a TTL.
// It also returns after an error: one that lasts makes joining fail, too.
func (w *worker) awaitNewMembers(ctx context.Context) {
	var silent map[uint64]uint64 // the renewals so far, by token
	loop := requestLoop()
	loop.Until(ctx, func() bool {
		members, err := w.group.client.GetLease(ctx, w.group.membersLease())
		if errors.Is(err, client.ErrUnavailable) {
			w.warn(ctx, "reading the members failed", err)
		}
		if err != nil {
			return true
		}
		stillSilent := make(map[uint64]uint64)
		for _, m := range members.Holders {
			renewals, wasSilent := silent[m.Token]
			isNew := silent == nil && m.Renewals < newMemberRenewals
			if isNew || wasSilent && m.Renewals == renewals {
				stillSilent[m.Token] = m.Renewals
			}
		}
		silent = stillSilent
		return len(silent) == 0 || loop.Elapsed() >= w.ttl
	})
}

// renewWhileNew shows starting workers that this member is alive.
func (w *worker) renewWhileNew(ctx context.Context, member *client.Lease) {
	pauses := retry.Backoff{First: firstRenewalPause, Max: w.ttl / 10}
	for range newMemberRenewals {
		if closedWithin(ctx.Done(), pauses.Next()) {
			return
		}
		// A failure only makes others wait longer. The client's own renewals keep the lease, and report its loss.
		_, _ = w.group.client.Renew(ctx, member.Name(), member.Token(), 0)
	}
}
