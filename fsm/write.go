package fsm

import (
	"slices"

	"fencepost/fsm/fsmpb"
)

// This file applies guarded writes. A write has one or more tokens and one or more operations, each on a different key.
// An operation refers to tokens by their position in the write: By is the token that acts on the key, and To is a token
// of the lease that a move gives the key to.
//
// The functions pass two slices around. writers[i] is the writer (holder and lease) of c.Tokens[i]. keys[i] is the
// current record of the key of c.Ops[i], or nil if that key has no record.
//
// An operation is a put, delete, fence, move or check. A check only compares a key's version, and a fence only raises
// its watermark. A move changes the key's owner, or makes the key open, which means that it has no owner.

// write checks a guarded write, and then applies all of its operations or none. Both happen in one entry, so no new
// holder can come between the checks and the changes (P4, P16).
func (s *State) write(c *fsmpb.Write) *fsmpb.Outcome {
	if field := invalidWriteField(c); field != "" {
		return invalid(field)
	}
	if o, _ := s.checkRetry(c.Principal, c.Request); o != nil {
		return o
	}
	writers := make([]writer, len(c.Tokens))
	for i, t := range c.Tokens {
		writers[i] = s.writerOf(t.Token)
	}
	keys := make([]*Key, len(c.Ops))
	for i, op := range c.Ops {
		keys[i], _ = s.keys.Get(op.Key)
	}
	o := s.firstRefusal(c, writers, keys)
	if o == nil {
		o = s.accept(c, writers, keys)
	} else if causedByToken := s.countRefusal(o); causedByToken {
		key := c.Ops[o.OpIndex].Key
		e := Event{
			Kind: EventRefused, Name: key, Principal: c.Principal, Token: o.Token,
			Watermark: s.watermark(key), Reason: o.Reason, Lease: s.owner(key),
		}
		if h := s.writerOf(o.Token).holder; h != nil {
			e.Holder = h.Holder
		}
		s.emit(e)
	}
	s.remember(c.Principal, c.Request, o, keepUsualTime)
	return o
}

// writes applies several writes that share an entry. Each is accepted or refused separately.
//
// Writes without an idempotency key of their own get one that is derived from the entry's, c.Key. If possible, they are
// all remembered in one shared record, which rememberWrites stores once their outcomes are known. Otherwise each is
// given its derived key in advance, and is remembered separately (entrykeys.go).
func (s *State) writes(c *fsmpb.Writes) *fsmpb.Outcome {
	all := &fsmpb.Outcome{Writes: make([]*fsmpb.Outcome, len(c.Writes))}
	if s.canShareRecord(c) {
		defer s.rememberWrites(c, all)
	} else if c.Key != "" {
		c = withDerivedKeys(c)
	}
	for i, w := range c.Writes {
		o := s.write(w)
		if o.Index == 0 { // the outcome of a retry keeps its original index
			o.Index = s.index
		}
		all.Writes[i] = o
	}
	return all
}

// firstRefusal returns the outcome of the first check that the write fails, or nil if it passes all. The order of the
// checks is part of the contract: see "Guarded writes" in docs/internals/architecture.md.
func (s *State) firstRefusal(c *fsmpb.Write, writers []writer, keys []*Key) *fsmpb.Outcome {
	mustBeLive := c.Guard == fsmpb.Guard_GUARD_HELD
	for _, op := range c.Ops {
		mustBeLive = mustBeLive || op.Kind == fsmpb.WriteOp_KIND_MOVE
	}
	// 1. Each token must be valid in itself.
	for i := range c.Tokens {
		if o := s.tokenRefusal(c, i, writers[i], mustBeLive); o != nil {
			return o
		}
	}
	// 2. Each key must be new, open, or owned by the acting lease. A check and a forced move are exempt.
	for i, op := range c.Ops {
		if mutates(op) && !op.Force && !mayChange(keys[i], writers[op.By].lease) {
			o := s.refuse(c, i, op.By, fsmpb.Code_CODE_WRONG_LEASE, fsmpb.Reason_REASON_WRONG_LEASE)
			o.Name = s.owner(op.Key)
			return o
		}
	}
	// 3. No token may be below its key's watermark.
	for i, op := range c.Ops {
		k := keys[i]
		for _, tokenPos := range tokenPositions(op) {
			// For the token that receives the key in a move, the key counts as owned by its lease already.
			open := k != nil && k.Lease == "" && (op.To == nil || tokenPos != *op.To)
			if k != nil && writers[tokenPos].newWatermark(open) < k.Watermark {
				return s.refuse(c, i, tokenPos, fsmpb.Code_CODE_STALE_TOKEN, fsmpb.Reason_REASON_BELOW_WATERMARK)
			}
		}
	}
	// 4. If mustBeLive is set, each token must be live.
	for i, t := range c.Tokens {
		if h := writers[i].lease.holder(t.Token); mustBeLive && (h == nil || h.ExpiresInMS(s.clockMS) == 0) {
			return s.refuseToken(c, i, fsmpb.Code_CODE_STALE_TOKEN, fsmpb.Reason_REASON_NOT_HELD)
		}
	}
	// 5. Each key to move must have a record, and each expected version must match.
	for i, op := range c.Ops {
		k := keys[i]
		if k == nil && op.Kind == fsmpb.WriteOp_KIND_MOVE {
			return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND, OpIndex: uint32(i), Key: op.Key}
		}
		var version uint64
		if k != nil {
			version = k.Version
		}
		if op.IfVersion != nil && version != *op.IfVersion {
			return &fsmpb.Outcome{Code: fsmpb.Code_CODE_VERSION_MISMATCH, Version: version, OpIndex: uint32(i), Key: op.Key}
		}
	}
	return nil
}

// tokenRefusal makes the checks of the write's i-th token that don't depend on any key. It returns the refusal, or nil
// if the token passes.
func (s *State) tokenRefusal(c *fsmpb.Write, i int, w writer, mustBeLive bool) *fsmpb.Outcome {
	t := c.Tokens[i]
	switch {
	case t.Token >= s.index: // a token is the index of an earlier entry
		return s.refuseToken(c, i, fsmpb.Code_CODE_TOKEN_NOT_ISSUED, fsmpb.Reason_REASON_NONE)
	case !w.onRecord():
		return s.notOnRecord(c, i)
	case w.holder.Principal != c.Principal:
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_FORBIDDEN}
	case t.Lease != "" && w.lease.Name != t.Lease: // the write states that the token is of another lease
		o := s.refuseToken(c, i, fsmpb.Code_CODE_WRONG_LEASE, fsmpb.Reason_REASON_WRONG_LEASE)
		o.Name, o.Key, o.Watermark = w.lease.Name, "", 0 // this refusal is not about a key
		return o
	case w.lease.Slots > 1 && !mustBeLive: // a shared lease needs guard mode held
		return invalid("guard")
	}
	return nil
}

// notOnRecord returns the refusal for the write's i-th token, which is not on record, with what is known about how it
// ended. The state may no longer know the token's lease. So the refusal describes the lease that the request names, or
// else the lease that owns the key.
func (s *State) notOnRecord(c *fsmpb.Write, i int) *fsmpb.Outcome {
	t, why := c.Tokens[i], fsmpb.Reason_REASON_NOT_ON_RECORD
	// If the write states the token's lease, and that lease has been granted a newer token, give that as the reason.
	if named, ok := s.leases.Get(t.Lease); ok && named.LastToken > t.Token {
		why = fsmpb.Reason_REASON_NEWER_ISSUED
	}
	o := s.refuseToken(c, i, fsmpb.Code_CODE_STALE_TOKEN, why)
	lease := t.Lease
	if lease == "" {
		lease = s.owner(o.Key)
	}
	o.Ended = s.leaseLost(lease, t.Token).Reason // the reason that a renewal with this token would be given
	if o.Ended == fsmpb.Reason_REASON_SUPERSEDED {
		l, _ := s.leases.Get(lease)
		o.Name, o.Holder, o.LastToken = lease, l.holderLabel(l.LastToken), l.LastToken
	}
	return o
}

// refuseToken returns a refusal that blames the token at position tokenPos. It names the first operation that uses this
// token, or the write's first operation if none does.
func (s *State) refuseToken(c *fsmpb.Write, tokenPos int, code fsmpb.Code, why fsmpb.Reason) *fsmpb.Outcome {
	opPos := slices.IndexFunc(c.Ops, func(op *fsmpb.WriteOp) bool { return slices.Contains(tokenPositions(op), uint32(tokenPos)) })
	return s.refuse(c, max(0, opPos), uint32(tokenPos), code, why)
}

// refuse returns a refusal that blames the operation at position opPos and the token at position tokenPos.
func (s *State) refuse(c *fsmpb.Write, opPos int, tokenPos uint32, code fsmpb.Code, why fsmpb.Reason) *fsmpb.Outcome {
	key := c.Ops[opPos].Key
	return &fsmpb.Outcome{
		Code: code, Reason: why, Token: c.Tokens[tokenPos].Token, OpIndex: uint32(opPos), Key: key, Watermark: s.watermark(key),
	}
}

// TokenAt returns the write's token at a position, or 0 if the write has too few tokens.
func TokenAt(c *fsmpb.Write, position uint32) uint64 {
	if int(position) >= len(c.Tokens) {
		return 0
	}
	return c.Tokens[position].Token
}

// mutates reports whether an operation can change its key. The only one that can't is a check, which compares a version
// and therefore needs no right to the key.
func mutates(op *fsmpb.WriteOp) bool { return op.Kind != fsmpb.WriteOp_KIND_CHECK }

// tokenPositions returns the positions in Write.Tokens of the tokens that an operation uses.
func tokenPositions(op *fsmpb.WriteOp) []uint32 {
	switch {
	case !mutates(op):
		return nil
	case op.To != nil:
		return []uint32{op.By, *op.To}
	}
	return []uint32{op.By}
}

// mayChange reports whether lease l may change key k: the key must be new (nil), open, or owned by l (P16).
func mayChange(k *Key, l *Lease) bool { return k == nil || k.Lease == "" || k.Lease == l.Name }

// owner returns the name of the lease that owns a key, or "" if the key is open or has no record.
func (s *State) owner(key string) string {
	if k, ok := s.keys.Get(key); ok {
		return k.Lease
	}
	return ""
}

// A writer is the holder and the lease that a token belongs to. holder is nil if the token is not on record.
type writer struct {
	lease           *Lease
	holder          *Holder
	oldestLiveToken uint64 // of the lease; 0 if none is live
}

func (w writer) onRecord() bool { return w.holder != nil }

// newWatermark returns the number that a write compares with the key's watermark, and then stores as the new watermark.
// open says whether the key is open.
//
// The number is usually the writer's token. But under a shared lease, a write by a newer holder would then lock the
// older holders out. So on the keys that a shared lease owns, all its holders use the lease's oldest live token. On an
// open key they use their own tokens, because other leases write that key too, and the oldest token means nothing to
// those.
func (w writer) newWatermark(open bool) uint64 {
	if w.lease.Slots > 1 && w.oldestLiveToken != 0 && !open {
		return w.oldestLiveToken
	}
	return w.holder.Token
}

// writerOf looks up the holder and the lease of a token.
func (s *State) writerOf(token uint64) (w writer) {
	leaseName, ok := s.leaseByToken.Get(token)
	if !ok || token <= s.floor {
		return w
	}
	w.lease, _ = s.leases.Get(leaseName)
	w.holder, w.oldestLiveToken = w.lease.onRecord(token, s.clockMS), w.lease.oldestLiveToken(s.clockMS)
	return w
}

func (s *State) watermark(key string) uint64 {
	if k, ok := s.keys.Get(key); ok {
		return k.Watermark
	}
	return 0
}

// accept applies the operations of a write that has passed every check. Those checks have compared the new watermarks
// with the old ones, so no watermark falls (P5).
func (s *State) accept(c *fsmpb.Write, writers []writer, keys []*Key) *fsmpb.Outcome {
	o := &fsmpb.Outcome{Version: s.index, Ops: make([]*fsmpb.OpOutcome, len(c.Ops))}
	for i, op := range c.Ops {
		k, result := keys[i], &fsmpb.OpOutcome{Kind: op.Kind, Key: op.Key}
		o.Ops[i] = result
		if next := s.keyAfter(op, writers, k); next != nil {
			result.Deleted = op.Kind == fsmpb.WriteOp_KIND_DELETE && k.Present
			s.keepTombstoneOwner(next)
			s.replaceKey(op.Key, k, next)
			s.emitKeyEvent(op.Kind, writers[op.By], next, k)
			k = next
		}
		if k != nil {
			result.Version, result.Watermark = k.Version, k.Watermark
		}
	}
	return o
}

// keyAfter returns the record that an operation leaves in place of old, or nil if the operation changes nothing. Only a
// put creates a record. If other operations did, a lease could become the owner of another's key by accident.
func (s *State) keyAfter(op *fsmpb.WriteOp, writers []writer, old *Key) *Key {
	w := writers[op.By]
	switch {
	// A check changes nothing. Neither does any operation but a put on a key that has no record.
	case !mutates(op) || old == nil && op.Kind != fsmpb.WriteOp_KIND_PUT:
		return nil
	case old == nil: // a put creates the key, which the acting lease owns unless the put asks for an open key
		old = &Key{Key: op.Key, Lease: w.lease.Name}
		if op.Open {
			old.Lease = ""
		}
	}
	// next starts as a tombstone with the old owner and the new watermark. That is the result of a delete, and the
	// other operations add to it.
	next := &Key{Key: op.Key, Lease: old.Lease, Watermark: w.newWatermark(old.Lease == "")}
	switch op.Kind {
	case fsmpb.WriteOp_KIND_PUT:
		next.Present, next.Value, next.ContentType = true, op.Value, op.ContentType
		next.Version, next.Token = s.index, w.holder.Token
	case fsmpb.WriteOp_KIND_FENCE, fsmpb.WriteOp_KIND_MOVE: // these keep all of the old record but its watermark
		watermark := next.Watermark
		*next = *old
		next.Watermark = watermark
	}
	switch {
	case op.Kind != fsmpb.WriteOp_KIND_MOVE: // only a move changes the owner
	case op.To != nil:
		const open = false
		receiver := writers[*op.To]
		next.Lease, next.Watermark = receiver.lease.Name, receiver.newWatermark(open)
	default: // the move opens the key
		// The watermark becomes the newest token of the acting lease, so no holder of that lease has had a greater one.
		next.Lease, next.Watermark = "", w.lease.LastToken
	}
	return next
}

// emitKeyEvent emits the event for an operation that has replaced the record old, which may be nil, with next.
func (s *State) emitKeyEvent(kind fsmpb.WriteOp_Kind, w writer, next, old *Key) {
	e := Event{
		Name: next.Key, Holder: w.holder.Holder, Token: w.holder.Token,
		Watermark: next.Watermark, Version: next.Version, Lease: next.Lease, Growth: next.Size().Plus(old.Size().negated()),
	}
	switch kind {
	case fsmpb.WriteOp_KIND_PUT:
		e.Kind = EventPut
	case fsmpb.WriteOp_KIND_DELETE:
		e.Kind = EventDeleted
	case fsmpb.WriteOp_KIND_FENCE:
		e.Kind = EventFenced
	case fsmpb.WriteOp_KIND_MOVE:
		e.Kind = EventMoved
	}
	if old != nil {
		e.PreviousToken = old.Token
	}
	s.emit(e)
}

// countRefusal adds a refusal to the totals if a token was the cause, and reports whether it did. Other refusals, such
// as a version mismatch, are not counted.
func (s *State) countRefusal(o *fsmpb.Outcome) bool {
	switch {
	case o.Code == fsmpb.Code_CODE_TOKEN_NOT_ISSUED:
		s.totals.NotIssued++
	case o.Reason == fsmpb.Reason_REASON_BELOW_WATERMARK:
		s.totals.BelowWatermark++
	case o.Reason == fsmpb.Reason_REASON_NEWER_ISSUED:
		s.totals.NewerIssued++
	case o.Reason == fsmpb.Reason_REASON_NOT_ON_RECORD:
		s.totals.NotOnRecord++
	case o.Reason == fsmpb.Reason_REASON_WRONG_LEASE:
		s.totals.WrongLease++
	case o.Reason == fsmpb.Reason_REASON_NOT_HELD:
		s.totals.NotHeld++
	default:
		return false
	}
	return true
}
