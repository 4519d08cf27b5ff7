package batch

import (
	"crypto/rand"
	"slices"
	"strconv"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file has the join functions that a Batcher can use. Each combines as many of the first waiting proposals as fit
// into one command, at least one, and returns that command and the number of proposals in it.

// The limits for an entry of several writes or releases. Larger entries would save little.
const (
	maxSharedOps   = 256
	maxSharedBytes = 512 << 10
)

// needsIdempotencyKey reports whether a write asks the leader for an idempotency key. Such a write has no idempotency
// key, but has UntilMs, the cluster time at which the one that it gets is to expire. It gets one that is derived from
// the entry's idempotency key and the write's position in the entry.
func needsIdempotencyKey(w *fsmpb.Write) bool {
	return w.Request.GetKey() == "" && w.Request.GetUntilMs() != 0
}

// KeyOf returns the idempotency key of the write at a position in an entry: either its own, or the one derived from
// the entry's. It returns "" if the write needs none.
func KeyOf(c *fsmpb.Writes, position int) string {
	if w := c.Writes[position]; !needsIdempotencyKey(w) {
		return w.Request.GetKey()
	}
	return fsm.KeyInEntry(c.Key, position, c.UntilMs)
}

// JoinWrites joins writes. It stops before a second write to the same stored key: a key's version is the index of the
// entry, so both writes would get the same version. If any write needs an idempotency key, the entry gets a random one,
// which expires at the latest UntilMs of those writes.
func JoinWrites(waiting []*Proposal) (*fsmpb.Command, int) {
	all := &fsmpb.Writes{}
	writtenKeys := make(map[string]bool, min(len(waiting), maxSharedOps)) // one for each operation
	var size int64
	for i, p := range waiting {
		w := p.command.GetWrite()
		alreadyWritten := func(op *fsmpb.WriteOp) bool { return writtenKeys[op.Key] }
		tooLarge := len(writtenKeys)+len(w.Ops) > maxSharedOps || size+p.size > maxSharedBytes
		if i > 0 && (tooLarge || slices.ContainsFunc(w.Ops, alreadyWritten)) {
			break
		}
		for _, op := range w.Ops {
			writtenKeys[op.Key] = true
		}
		all.Writes = append(all.Writes, w)
		size += p.size
		if needsIdempotencyKey(w) {
			all.UntilMs = max(all.UntilMs, w.Request.UntilMs)
		}
	}
	if all.UntilMs != 0 {
		// The expiry time, in base 36, comes first only for the sort order: nodes keep remembered requests sorted, and
		// new ones then land next to each other in memory.
		all.Key = strconv.FormatUint(all.UntilMs, 36) + rand.Text()
	}
	return &fsmpb.Command{Op: &fsmpb.Command_Writes{Writes: all}}, len(all.Writes)
}

// maxRenewals limits the renewals in an entry, unless a single proposal has more.
const maxRenewals = 4096

// RenewalsOf returns the command that carries the given renewals.
func RenewalsOf(rs []*fsmpb.Renewal) *fsmpb.Command {
	return &fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: &fsmpb.Renew{Renewals: rs}}}
}

// JoinRenewals joins renewals. The Batcher keeps them sorted by the time that their leases have left, so the most
// urgent ones are taken first, and a client that renews constantly can't cost others their leases.
func JoinRenewals(waiting []*Proposal) (*fsmpb.Command, int) {
	var all []*fsmpb.Renewal
	for i, p := range waiting {
		rs := p.command.GetRenew().Renewals
		if i > 0 && len(all)+len(rs) > maxRenewals {
			return RenewalsOf(all), i
		}
		all = append(all, rs...)
	}
	return RenewalsOf(all), len(waiting)
}

// Key returns the idempotency key of a write that has been put into an entry, and "" for any other proposal.
// Call it only after the verdict, or after Withdraw.
func (p *Proposal) Key() string {
	if entry := p.entry.GetWrites(); entry != nil {
		return KeyOf(entry, p.position)
	}
	return ""
}

// JoinReleases joins releases. It leaves a single release unchanged, because only a release with an entry of its own
// can grant the lease to a waiter in that same entry.
func JoinReleases(waiting []*Proposal) (*fsmpb.Command, int) {
	var all []*fsmpb.Release
	var size int64
	for i, p := range waiting {
		size += p.size
		if i == maxSharedOps || i > 0 && size > maxSharedBytes {
			break
		}
		all = append(all, p.command.GetRelease())
	}
	if len(all) == 1 {
		return waiting[0].command, 1
	}
	return &fsmpb.Command{Op: &fsmpb.Command_Releases{Releases: &fsmpb.Releases{Releases: all}}}, len(all)
}
