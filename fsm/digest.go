package fsm

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"fencepost/fsm/fsmpb"
)

// This file computes the state digest, by which replicas detect that they have diverged (P14), and the hashes of the
// records from which it is made.
//
// Each kind of record has a function here that hashes its fields, most of them a method named digest. The hashed fields
// begin with a word such as "lease" or "key", which tells the kinds apart.

// DigestVersion must change whenever the computation of the digest does. Nodes compare only digests of the same version
// (P14).
const DigestVersion = 1

// Digest returns a hash of the state. Two replicas have the same digest if they have applied the same entries with the
// same effect. It detects faults, but not forgery.
//
// Each change of a record updates a running sum of the records' hashes, so the cost of Digest does not depend on the
// size of the state.
func (s *State) Digest() uint64 {
	// The running sum has three parts: keySum adds up Key.digest, ownerSum adds up Key.ownerDigest, and digestSum adds
	// up the hashes of all other records.
	h := newHashInput().u64(s.digestSum+s.keySum+s.ownerSum, s.base, s.index, s.clockMS, s.floor, s.lastToken).str(s.clusterID)
	// The following fields are hashed only if they are set. So as long as they are unset, an older version that lacks
	// them computes the same digest.
	if s.restoreFloor != 0 {
		h = h.u64(s.restoreFloor)
	}
	if s.backupSavedMS != 0 {
		h = h.str("backup").u64(s.backupSavedMS)
	}
	if s.format != 0 {
		h = h.str("format").u64(uint64(s.format))
	}
	if g := s.staging; g != nil {
		h = h.str("staging", g.id).u64(g.backupIndex, g.ttlMS, g.deadlineMS, uint64(g.keys.Len()), g.keySum)
	}
	return h.sum()
}

// A hashInput collects the fields of a record, and its method sum hashes them. Strings and lists are prefixed with
// their length, so that different records never give the same bytes.
type hashInput []byte

func newHashInput() hashInput { return make(hashInput, 0, 512) }

func (h hashInput) u64(vs ...uint64) hashInput {
	for _, v := range vs {
		h = binary.LittleEndian.AppendUint64(h, v)
	}
	return h
}

func (h hashInput) str(vs ...string) hashInput {
	for _, v := range vs {
		h = append(h.u64(uint64(len(v))), v...)
	}
	return h
}

func (h hashInput) flag(v bool) hashInput {
	if v {
		return append(h, 1)
	}
	return append(h, 0)
}

func (h hashInput) pairs(ps []*fsmpb.Pair) hashInput {
	h = h.u64(uint64(len(ps)))
	for _, p := range ps {
		h = h.str(p.Key, p.Value)
	}
	return h
}

func (h hashInput) sum() uint64 { return xxhash.Sum64(h) }

// digest hashes the lease without its current holders, which are hashed separately.
func (l *Lease) digest() uint64 {
	h := newHashInput().str("lease", l.Name).u64(l.Slots, l.LastToken, l.GraceUntilMS, uint64(l.formerEndReason), l.removeAtMS).flag(l.former != nil)
	if l.former != nil {
		h = h.u64(l.former.digest())
	}
	return h.sum()
}

// digest hashes a holder. Its request key is stored compressed, and nodes may compress differently, so the uncompressed
// form is hashed. The same goes for a waiter.
func (h *Holder) digest() uint64 {
	return newHashInput().str("holder", h.Lease, h.Holder, h.Principal, h.requestKey.decompress()).
		u64(h.Token, h.Take, h.TTLMS, h.DeadlineMS, h.GraceMS, h.Renewals, h.Previous).pairs(h.Metadata).sum()
}

func (w *Waiter) digest() uint64 {
	c := w.Acquire
	return newHashInput().str("waiter", c.Name, c.Holder, w.requestKey().decompress()).
		u64(w.Ticket, w.UntilMS, c.TtlMs, c.Slots, c.Take, c.GraceMs).pairs(c.Metadata).sum()
}

func (k *Key) digest() uint64 {
	return newHashInput().str("key", k.Key, k.ContentType, k.Lease).flag(k.Present).
		u64(k.Version, k.Token, k.Watermark, xxhash.Sum64(k.Value)).sum()
}

// ownerDigest hashes the key's ownerToken, which only a tombstone can have. It is a token of the key's owner, and keeps
// the tombstone from being removed while that token can write.
//
// Key.digest leaves ownerToken out, because the sum of those digests is also the checksum of a backup, and backups omit
// ownerToken.
func (k *Key) ownerDigest() uint64 {
	if k.ownerToken == 0 {
		return 0
	}
	return newHashInput().str("owner", k.Key).u64(k.ownerToken).sum()
}

// requestRecordHash hashes a remembered request for the state digest.
func requestRecordHash(r *fsmpb.RequestRecord) uint64 {
	h := newHashInput().str("request", r.Principal, r.Request.Path, r.Request.Key, string(r.Request.Digest)).
		u64(r.Request.UntilMs, r.Attempt, r.GoneMs).outcome(r.Outcome)
	// If several writes of one entry share this record, Asked has a fingerprint of each. Otherwise it is empty.
	h = append(h, r.Asked...)
	// Only the record of a lane has these two fields. They are hashed only if set, so that any other record has the
	// same hash as in log format 1, which had no lanes.
	if r.Sequence != 0 || r.KeepUntilMs != 0 {
		h = h.u64(r.Sequence, r.KeepUntilMs)
	}
	// A record that an entry's writes share has an outcome for each write. The hash covers the fields above, followed
	// by those outcomes. To reuse the buffer h, each round passes its content to the hasher, and then refills it.
	hasher := xxhash.New()
	for _, o := range r.Outcome.Writes {
		hasher.Write(h)
		h = h[:0].outcome(o)
	}
	hasher.Write(h)
	return hasher.Sum64()
}

// outcome appends a remembered outcome. It omits the fields that such an outcome never has, like those for renewals and
// invalid requests.
func (h hashInput) outcome(o *fsmpb.Outcome) hashInput {
	h = h.str(o.Name, o.Holder, o.Key).
		u64(uint64(o.Code), uint64(o.Reason), o.Index, o.Token, o.LastToken, o.PreviousToken, o.TtlMs, o.ExpiresInMs).
		u64(o.Watermark, o.Version, uint64(o.OpIndex)).
		u64(o.Ticket, o.Slots, o.Take, o.OldestToken, o.QueueLength, o.GraceMs, o.Attempt, uint64(o.Ended)).
		flag(o.Released).pairs(o.Metadata).u64(uint64(len(o.Ops)))
	for _, op := range o.Ops {
		h = h.str(op.Key).u64(uint64(op.Kind), op.Version, op.Watermark).flag(op.Deleted)
	}
	// Only the outcome of a DeletePrefix has a Deletion, and only that of an Unblock has an Unblocking.
	if d := o.Deletion; d != nil {
		h = h.str(d.Next).u64(d.Keys, d.Bytes, d.Kept, d.AsOf)
	}
	if u := o.Unblocking; u != nil {
		h = h.u64(u.RestoreFloor, u.Count, uint64(len(u.Names))).flag(u.More)
		for _, n := range u.Names {
			h = h.str(n.Name, n.Holder).u64(n.BlockedMs)
		}
	}
	return h
}

// nodeDigest hashes the record of a member. Understands is the newest log format that the member supports.
func nodeDigest(n *fsmpb.Node) uint64 {
	return newHashInput().str("node", n.Name, n.Id, n.RaftAddr, n.HttpAddr, n.Version).flag(n.Voter).u64(uint64(n.Understands)).sum()
}
