package fsm

import (
	"cmp"
	"slices"

	"fencepost/fsm/fsmpb"
)

// This file defines the records of leases, holders and keys. The package comment defines "live", "on record" and
// "former holder".

// keyOverheadBytes is what each key counts against the quota on the size of stored data, in addition to its strings and
// value. It stands for the memory of the Key struct and of its place in the state's B-trees.
const keyOverheadBytes = 64

// A Lease is the record of a lease that has holders, or recently had some. Neither it nor its Holders are changed once
// it is in a State: a change replaces the record.
type Lease struct {
	Name string
	// Slots is the total number of slots, as its current or last holders have requested it.
	Slots     uint64
	Holders   []*Holder // in token order; includes expired holders that no entry has removed yet
	LastToken uint64    // the newest token granted for this lease
	// GraceUntilMS is the cluster time until which nobody is granted the lease. It is 0 if there is no grace.
	GraceUntilMS uint64

	former          *Holder // the holder that was removed last; reset to nil when a lease without holders is granted
	formerEndReason fsmpb.Reason
	removeAtMS      uint64 // when this record is removed, if it has no holders: KeepEndedMS after former ended
}

// A Holder is one acquisition of a lease, or of some of its slots. It is never changed once it is in a State: a renewal
// replaces it.
type Holder struct {
	*Grant
	TTLMS uint64
	// DeadlineMS is the cluster time at which the holder expires.
	DeadlineMS uint64
	GraceMS    uint64 // how long nobody is granted the lease after this holder has expired
	Renewals   uint64 // how often the holder has renewed
}

// A Grant is the part of a Holder that renewals don't change.
type Grant struct {
	Lease     string // the name of the lease
	Holder    string // the label that the client gave, for people to read
	Principal string
	Token     uint64
	Take      uint64        // how many slots the holder takes
	Previous  uint64        // the token granted for this lease before this one; 0 if none is known
	Metadata  []*fsmpb.Pair // sorted by key

	// requestKey is the (compressed) request key under which the acquire is remembered for as long as this holder
	// lasts. It is set only if the acquire had a client-chosen idempotency key.
	requestKey shortKey
}

// ExpiresInMS returns the time until the holder expires, or 0 if it has expired.
func (h *Holder) ExpiresInMS(clockMS uint64) uint64 { return remainingMS(h.DeadlineMS, clockMS) }

// remainingMS returns the time from clockMS to untilMS, or 0 if untilMS has passed.
func remainingMS(untilMS, clockMS uint64) uint64 { return max(untilMS, clockMS) - clockMS }

// HasHolders reports whether the lease has any holders. It does not check their deadlines: an expired holder counts
// until a later entry removes it.
func (l *Lease) HasHolders() bool { return len(l.Holders) > 0 }

func (l *Lease) heldOrInGrace() bool { return l.HasHolders() || l.GraceUntilMS != 0 }

// principal returns the principal against whose quota the lease counts: that of its oldest holder, or else of its
// former one.
func (l *Lease) principal() string {
	switch {
	case l.HasHolders():
		return l.Holders[0].Principal
	case l.former != nil:
		return l.former.Principal
	}
	return ""
}

// Used returns how many slots the holders take.
func (l *Lease) Used() (n uint64) {
	for _, h := range l.Holders {
		n += h.Take
	}
	return n
}

// oldestHolderToken returns the token of the oldest holder, even if that has expired, or 0 if there are no holders.
func (l *Lease) oldestHolderToken() uint64 {
	if l.HasHolders() {
		return l.Holders[0].Token
	}
	return 0
}

// FirstToExpire returns the holder with the earliest deadline, or nil if there are no holders.
func (l *Lease) FirstToExpire() (first *Holder) {
	for _, h := range l.Holders {
		if first == nil || h.DeadlineMS < first.DeadlineMS {
			first = h
		}
	}
	return first
}

// oldestLiveToken returns the token of the oldest holder that has not expired, or 0 if there is none.
func (l *Lease) oldestLiveToken(clockMS uint64) uint64 {
	for _, h := range l.Holders {
		if h.DeadlineMS > clockMS {
			return h.Token
		}
	}
	return 0
}

func byToken(h *Holder, token uint64) int { return cmp.Compare(h.Token, token) }

// holder returns the holder in Holders that has this token, even if it has expired, or nil if there is none.
func (l *Lease) holder(token uint64) *Holder {
	i, ok := slices.BinarySearchFunc(l.Holders, token, byToken)
	if !ok {
		return nil
	}
	return l.Holders[i]
}

// onRecord returns the holder with this token if the token is on record, and nil otherwise. The holder is either one of
// Holders, or the former holder.
//
// The expired token of an exclusive lease stays on record for ten minutes (KeepEndedMS) after its deadline, whether or
// not its holder has been removed from Holders, unless the lease is acquired again. A released token is never on
// record.
func (l *Lease) onRecord(token, clockMS uint64) *Holder {
	h := l.holder(token)
	switch {
	case h != nil && l.Slots == 1 && clockMS >= h.DeadlineMS+KeepEndedMS:
		return nil // still in Holders, but it expired more than ten minutes ago
	case h != nil:
		return h
	case l.formerOnRecord() && l.former.Token == token && clockMS < l.removeAtMS:
		return l.former
	}
	return nil
}

// formerOnRecord reports whether the former holder's token stays on record until removeAtMS: the lease is exclusive,
// the holder has expired without being released, and nobody has acquired the lease since.
func (l *Lease) formerOnRecord() bool {
	return l.Slots == 1 && !l.HasHolders() && l.former != nil && l.formerEndReason == fsmpb.Reason_REASON_EXPIRED
}

// previousToken returns the token that a new grant reports as the lease's previous one. That is LastToken, unless the
// lease has no holders and the time to remove its record has come. Then it is 0, as if the record had been removed.
func (l *Lease) previousToken(clockMS uint64) uint64 {
	if l.HasHolders() || clockMS < l.removeAtMS {
		return l.LastToken
	}
	return 0
}

// withHolder returns a copy of the lease with h added. h must have the newest token.
func (l Lease) withHolder(h *Holder) *Lease {
	l.Holders = append(slices.Clip(l.Holders), h) // Clip makes append copy the array, which the original lease still uses
	l.LastToken = h.Token
	return &l
}

// withReplacedHolder returns a copy of the lease in which h replaces the holder with the same token.
func (l Lease) withReplacedHolder(h *Holder) *Lease {
	l.Holders = slices.Clone(l.Holders)
	i, _ := slices.BinarySearchFunc(l.Holders, h.Token, byToken)
	l.Holders[i] = h
	return &l
}

// withoutHolder returns a copy of the lease in which h is no longer among the holders, but is the former holder. why is
// the reason why h ended, and removeAtMS is when to remove the lease's record if it has no holders.
func (l Lease) withoutHolder(h *Holder, why fsmpb.Reason, removeAtMS uint64) *Lease {
	kept := make([]*Holder, 0, len(l.Holders))
	for _, other := range l.Holders {
		if other.Token != h.Token {
			kept = append(kept, other)
		}
	}
	l.Holders, l.former, l.formerEndReason, l.removeAtMS = kept, h, why, removeAtMS
	return &l
}

// A Key is the record of a stored key, or the tombstone of a deleted one. It is never changed once it is in a State.
type Key struct {
	Key         string
	Present     bool // whether the key has a value; false for a tombstone
	Value       []byte
	ContentType string
	Version     uint64 // the index of the entry that put the value; 0 without a value
	Token       uint64 // the token that put the value; 0 without a value
	Watermark   uint64
	Lease       string // the name of the lease that owns the key (P16); "" if the key is open

	// ownerToken is set only in a tombstone. It is the owner's newest token at the time of the tombstone's last change,
	// if that token was on record and above the watermark, and otherwise 0. The tombstone stays until the floor reaches
	// it, so that the owner keeps the key while that token can write.
	ownerToken uint64
}

// bytes returns the size of the key as the data quota counts it.
func (k *Key) bytes() uint64 {
	return uint64(len(k.Key)+len(k.Value)+len(k.ContentType)+len(k.Lease)) + keyOverheadBytes
}
