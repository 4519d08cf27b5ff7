package fsm

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"fencepost/fsm/fsmpb"
)

// DigestVersion changes with the way digests are made: nodes compare only
// digests of one version (P14).
const DigestVersion = 1

// Digest is a number that two replicas share if they have applied the same
// entries to the same effect. It is the sum of a hash of each record, kept up
// to date by every change, so that reading it costs the same however much is
// stored. It guards against faults, not against forgery.
func (s *State) Digest() uint64 {
	h := hashing().u64(s.sum+s.keySum+s.ownerSum, s.base, s.index, s.clockMS, s.floor, s.lastToken).str(s.clusterID)
	if s.restored != 0 { // a state that never jumped has the digest it always had
		h = h.u64(s.restored)
	}
	if s.backupSavedMS != 0 {
		h = h.str("backup").u64(s.backupSavedMS)
	}
	if s.format != 0 {
		h = h.str("format").u64(uint64(s.format))
	}
	if g := s.staging; g != nil {
		h = h.str("staging", g.id).u64(g.backupIndex, g.ttlMS, g.deadlineMS, uint64(g.keys.Len()), g.sum)
	}
	return h.sum()
}

// hashed collects the fields of a record, each so that no two records have the
// same bytes.
type hashed []byte

func hashing() hashed { return make(hashed, 0, 512) }

func (h hashed) u64(vs ...uint64) hashed {
	for _, v := range vs {
		h = binary.LittleEndian.AppendUint64(h, v)
	}
	return h
}

func (h hashed) str(vs ...string) hashed {
	for _, v := range vs {
		h = append(h.u64(uint64(len(v))), v...)
	}
	return h
}

func (h hashed) flag(v bool) hashed {
	if v {
		return append(h, 1)
	}
	return append(h, 0)
}

func (h hashed) pairs(ps []*fsmpb.Pair) hashed {
	h = h.u64(uint64(len(ps)))
	for _, p := range ps {
		h = h.str(p.Key, p.Value)
	}
	return h
}

func (h hashed) sum() uint64 { return xxhash.Sum64(h) }

func (l *Lease) digest() uint64 {
	h := hashing().str("lease", l.Name).u64(l.Slots, l.LastToken, l.GraceUntilMS, uint64(l.ended), l.goneMS).flag(l.former != nil)
	if l.former != nil {
		h = h.u64(l.former.digest())
	}
	return h.sum()
}

func (d *Holder) digest() uint64 {
	return hashing().str("holder", d.Lease, d.Holder, d.Principal, d.requestKey.long()).
		u64(d.Token, d.Take, d.TTLMS, d.DeadlineMS, d.GraceMS, d.Renewals, d.Previous).pairs(d.Metadata).sum()
}

func (w *Waiter) digest() uint64 {
	c := w.Acquire
	return hashing().str("waiter", c.Name, c.Holder, w.requestKey().long()).
		u64(w.Ticket, w.UntilMS, c.TtlMs, c.Slots, c.Take, c.GraceMs).pairs(c.Metadata).sum()
}

func (k *Key) digest() uint64 {
	return hashing().str("key", k.Key, k.ContentType, k.Lease).flag(k.Present).
		u64(k.Version, k.Token, k.Watermark, xxhash.Sum64(k.Value)).sum()
}

// ownerDigest is apart from digest, which is also the checksum of a key in a backup.
func (k *Key) ownerDigest() uint64 {
	if k.ownerToken == 0 {
		return 0
	}
	return hashing().str("owner", k.Key).u64(k.ownerToken).sum()
}

func requestDigest(r *fsmpb.RequestRecord) uint64 {
	h := hashing().str("request", r.Principal, r.Request.Path, r.Request.Key, string(r.Request.Digest)).
		u64(r.Request.UntilMs, r.Attempt, r.GoneMs).outcome(r.Outcome)
	h = append(h, r.Asked...)
	if r.Sequence != 0 || r.KeepUntilMs != 0 { // a record of format 1 keeps its digest
		h = h.u64(r.Sequence, r.KeepUntilMs)
	}
	all := xxhash.New()
	for _, o := range r.Outcome.Writes {
		all.Write(h)
		h = h[:0].outcome(o)
	}
	all.Write(h)
	return all.Sum64()
}

// outcome adds one that is remembered: its fields for renewals and malformed requests are not set.
func (h hashed) outcome(o *fsmpb.Outcome) hashed {
	h = h.str(o.Name, o.Holder, o.Key).
		u64(uint64(o.Code), uint64(o.Reason), o.Index, o.Token, o.LastToken, o.PreviousToken, o.TtlMs, o.ExpiresInMs).
		u64(o.Watermark, o.Version, uint64(o.OpIndex)).
		u64(o.Ticket, o.Slots, o.Take, o.OldestToken, o.QueueLength, o.GraceMs, o.Attempt, uint64(o.Ended)).
		flag(o.Released).pairs(o.Metadata).u64(uint64(len(o.Ops)))
	for _, op := range o.Ops {
		h = h.str(op.Key).u64(uint64(op.Kind), op.Version, op.Watermark).flag(op.Deleted)
	}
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

func nodeDigest(n *fsmpb.Node) uint64 {
	return hashing().str("node", n.Name, n.Id, n.RaftAddr, n.HttpAddr, n.Version).flag(n.Voter).u64(uint64(n.Understands)).sum()
}
