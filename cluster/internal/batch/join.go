package batch

import (
	"crypto/rand"
	"slices"
	"strconv"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// What an entry of several writes or releases carries at the most. More in one entry saves little.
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

// KeyOf is the key of a write, its own or the one that it has got from its entry; "": it needs none.
func KeyOf(c *fsmpb.Writes, place int) string {
	if w := c.Writes[place]; !needsIdempotencyKey(w) {
		return w.Request.GetKey()
	}
	return fsm.KeyInEntry(c.Key, place, c.UntilMs)
}

// JoinWrites puts no two writes of the same key into an entry, because the version of a key is
// the index of the entry.
func JoinWrites(waiting []*Proposal) (*fsmpb.Command, int) {
	all := &fsmpb.Writes{}
	keys, size := make(map[string]bool, min(len(waiting), maxSharedOps)), int64(0)
	for i, p := range waiting {
		w := p.command.GetWrite()
		alreadyWritten := func(op *fsmpb.WriteOp) bool { return keys[op.Key] }
		// The first write is always taken. A later one ends the entry if it brings too many operations or too many
		// bytes, or writes a stored key again.
		if i > 0 && (len(keys)+len(w.Ops) > maxSharedOps || size+p.size > maxSharedBytes || slices.ContainsFunc(w.Ops, alreadyWritten)) {
			break
		}
		for _, op := range w.Ops {
			keys[op.Key] = true
		}
		all.Writes, size = append(all.Writes, w), size+p.size
		if needsIdempotencyKey(w) {
			all.UntilMs = max(all.UntilMs, w.Request.UntilMs)
		}
	}
	if all.UntilMs != 0 {
		all.Key = strconv.FormatUint(all.UntilMs, 36) + rand.Text() // the time first, as in wire.NewExpiringKey
	}
	return &fsmpb.Command{Op: &fsmpb.Command_Writes{Writes: all}}, len(all.Writes)
}

// maxRenewals bounds how many renewals an entry carries, unless one call alone has more.
const maxRenewals = 4096

func RenewalsOf(rs []*fsmpb.Renewal) *fsmpb.Command {
	return &fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: &fsmpb.Renew{Renewals: rs}}}
}

// JoinRenewals takes those whose leases have the least time left: who renews all the time must not
// cost others their leases.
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

// Key is the Idempotency-Key of a write that is in an entry, else "". Call it after its verdict, or after Withdraw.
func (p *Proposal) Key() string {
	if entry := p.entry.GetWrites(); entry != nil {
		return KeyOf(entry, p.place)
	}
	return ""
}

// JoinReleases leaves a lone release as it is, so that it can let a waiter in.
func JoinReleases(waiting []*Proposal) (*fsmpb.Command, int) {
	var all []*fsmpb.Release
	var size int64
	for i, p := range waiting {
		if size += p.size; i == maxSharedOps || i > 0 && size > maxSharedBytes {
			break
		}
		all = append(all, p.command.GetRelease())
	}
	if len(all) == 1 {
		return waiting[0].command, 1
	}
	return &fsmpb.Command{Op: &fsmpb.Command_Releases{Releases: &fsmpb.Releases{Releases: all}}}, len(all)
}
