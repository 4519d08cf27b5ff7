package fsm

import (
	"slices"

	"fencepost/fsm/fsmpb"
)

// write is the fence: the checks of the tokens and the changes of the keys are one
// entry (P4, P16). The order of the checks is part of the contract.
func (s *State) write(c *fsmpb.Write) *fsmpb.Outcome {
	if field := badWrite(c); field != "" {
		return invalid(field)
	}
	// checkRetry returns nil for a new request. Otherwise it returns the remembered outcome, or a refusal.
	if o, _ := s.checkRetry(c.Principal, c.Request); o != nil {
		return o
	}
	ws := make([]writer, len(c.Tokens))
	for i, t := range c.Tokens {
		ws[i] = s.writer(t.Token)
	}
	keys := make([]*Key, len(c.Ops)) // which are all different; nil: there is none
	for i, op := range c.Ops {
		keys[i], _ = s.keys.Get(op.Key)
	}
	o := s.refusal(c, ws, keys)
	if o == nil {
		o = s.accept(c, ws, keys)
	} else if s.countRefusal(o) {
		key := c.Ops[o.OpIndex].Key
		e := Event{
			Kind: EventRefused, Name: key, Principal: c.Principal, Token: o.Token,
			Watermark: s.watermark(key), Reason: o.Reason, Lease: s.owner(key),
		}
		if h := s.writer(o.Token).holder; h != nil {
			e.Holder = h.Holder
		}
		s.emit(e)
	}
	s.remember(c.Principal, c.Request, o, false)
	return o
}

// writes decides each write of a shared entry as if the entry were its own.
func (s *State) writes(c *fsmpb.Writes) *fsmpb.Outcome {
	all := &fsmpb.Outcome{Writes: make([]*fsmpb.Outcome, len(c.Writes))}
	if s.canShareRecord(c) {
		defer s.rememberWrites(c, all)
	} else if c.Key != "" {
		c = withDerivedKeys(c)
	}
	for i, w := range c.Writes {
		o := s.write(w)
		if o.Index == 0 { // as in Apply
			o.Index = s.index
		}
		all.Writes[i] = o
	}
	return all
}

// refusal is why the write may not happen; nil if it may.
func (s *State) refusal(c *fsmpb.Write, ws []writer, keys []*Key) *fsmpb.Outcome {
	held := c.Guard == fsmpb.Guard_GUARD_HELD
	for _, op := range c.Ops {
		held = held || op.Kind == fsmpb.WriteOp_KIND_MOVE
	}
	for i := range c.Tokens {
		if o := s.badToken(c, i, ws[i], held); o != nil {
			return o
		}
	}
	for i, op := range c.Ops {
		if changes(op) && !op.Force && !mayChange(keys[i], ws[op.By].lease) {
			o := s.refuse(c, i, op.By, fsmpb.Code_CODE_WRONG_LEASE, fsmpb.Reason_REASON_WRONG_LEASE)
			o.Name = s.owner(op.Key)
			return o
		}
	}
	for i, op := range c.Ops {
		k := keys[i]
		for _, token := range tokenPositions(op) { // token is a position in c.Tokens, and not the token itself
			open := k != nil && k.Lease == "" && (op.To == nil || token != *op.To)
			if k != nil && ws[token].mark(open) < k.Watermark {
				return s.refuse(c, i, token, fsmpb.Code_CODE_STALE_TOKEN, fsmpb.Reason_REASON_BELOW_WATERMARK)
			}
		}
	}
	for i, t := range c.Tokens {
		if h := ws[i].lease.holder(t.Token); held && (h == nil || h.ExpiresInMS(s.clockMS) == 0) {
			return s.refuseToken(c, i, fsmpb.Code_CODE_STALE_TOKEN, fsmpb.Reason_REASON_NOT_HELD)
		}
	}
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

// badToken is what is wrong with a token of the write, whatever it acts on.
func (s *State) badToken(c *fsmpb.Write, i int, w writer, held bool) *fsmpb.Outcome {
	t := c.Tokens[i]
	switch {
	case t.Token >= s.index:
		return s.refuseToken(c, i, fsmpb.Code_CODE_TOKEN_NOT_ISSUED, fsmpb.Reason_REASON_NONE)
	case w.holder == nil:
		return s.notOnRecord(c, i)
	case w.holder.Principal != c.Principal:
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_FORBIDDEN}
	case t.Lease != "" && w.lease.Name != t.Lease:
		o := s.refuseToken(c, i, fsmpb.Code_CODE_WRONG_LEASE, fsmpb.Reason_REASON_WRONG_LEASE)
		o.Name, o.Key, o.Watermark = w.lease.Name, "", 0 // it is not about a key
		return o
	case w.lease.Slots > 1 && !held:
		return invalid("guard")
	}
	return nil
}

// notOnRecord refuses the write for a token that is not on record, and tells what is
// known of its end. Which lease it was of is forgotten by then, so it tells of the one
// that the request names, or else the one that the key belongs to.
func (s *State) notOnRecord(c *fsmpb.Write, i int) *fsmpb.Outcome {
	t, why := c.Tokens[i], fsmpb.Reason_REASON_NOT_ON_RECORD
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
		o.Name, o.Holder, o.LastToken = lease, l.holderOf(l.LastToken), l.LastToken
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

// changes says whether the operation does more than look at a version. One that only
// looks needs no right to the key.
func changes(op *fsmpb.WriteOp) bool { return op.Kind != fsmpb.WriteOp_KIND_CHECK }

// tokenPositions returns the positions in Write.Tokens of the tokens that an operation uses.
func tokenPositions(op *fsmpb.WriteOp) []uint32 {
	switch {
	case !changes(op):
		return nil
	case op.To != nil:
		return []uint32{op.By, *op.To}
	}
	return []uint32{op.By}
}

// mayChange is the scope of a lease (P16): its own keys, open ones, and new ones.
func mayChange(k *Key, l *Lease) bool { return k == nil || k.Lease == "" || k.Lease == l.Name }

// owner is the lease that the key belongs to; "": none, or there is no such key.
func (s *State) owner(key string) string {
	if k, ok := s.keys.Get(key); ok {
		return k.Lease
	}
	return ""
}

// writer is who writes: the holder that a token names, if the token may write,
// and its lease.
type writer struct {
	lease  *Lease
	holder *Holder
	oldest uint64 // live token of the lease; 0: none is live
}

// mark is the number that a write to a key is compared by, and leaves as its watermark:
// the writer's token. Holders who share a lease would lock each other out of its keys
// by that, so there it is their oldest live token. That says nothing to other leases,
// which write open keys as well.
func (w writer) mark(open bool) uint64 {
	if w.lease.Slots > 1 && w.oldest != 0 && !open {
		return w.oldest
	}
	return w.holder.Token
}

func (s *State) writer(token uint64) (w writer) {
	name, ok := s.tokens.Get(token)
	if !ok || token <= s.floor {
		return w
	}
	w.lease, _ = s.leases.Get(name)
	w.holder, w.oldest = w.lease.onRecord(token, s.clockMS), w.lease.oldestLiveToken(s.clockMS)
	return w
}

func (s *State) watermark(key string) uint64 {
	if k, ok := s.keys.Get(key); ok {
		return k.Watermark
	}
	return 0
}

// accept makes the changes; every check has passed. What a write leaves as watermark was
// compared with the one that is there, so no watermark falls (P5).
func (s *State) accept(c *fsmpb.Write, ws []writer, keys []*Key) *fsmpb.Outcome {
	o := &fsmpb.Outcome{Version: s.index, Ops: make([]*fsmpb.OpOutcome, len(c.Ops))}
	for i, op := range c.Ops {
		k, done := keys[i], &fsmpb.OpOutcome{Kind: op.Kind, Key: op.Key}
		o.Ops[i] = done
		if next := s.keyAfter(op, ws, k); next != nil {
			done.Deleted = op.Kind == fsmpb.WriteOp_KIND_DELETE && k.Present
			s.keepOwner(next)
			s.replaceKey(op.Key, k, next)
			s.keyEvent(op.Kind, ws[op.By], next, k)
			k = next
		}
		if k != nil {
			done.Version, done.Watermark = k.Version, k.Watermark
		}
	}
	return o
}

// keyAfter returns the record that an operation leaves in place of old, or nil if the operation changes nothing. Only a
// put creates a record. If other operations did, a lease could become the owner of another's key by accident.
func (s *State) keyAfter(op *fsmpb.WriteOp, ws []writer, old *Key) *Key {
	w := ws[op.By]
	switch {
	case !changes(op) || old == nil && op.Kind != fsmpb.WriteOp_KIND_PUT:
		return nil
	case old == nil:
		old = &Key{Key: op.Key, Lease: w.lease.Name}
		if op.Open {
			old.Lease = ""
		}
	}
	next := &Key{Key: op.Key, Lease: old.Lease, Watermark: w.mark(old.Lease == "")}
	switch op.Kind {
	case fsmpb.WriteOp_KIND_PUT:
		next.Present, next.Value, next.ContentType = true, op.Value, op.ContentType
		next.Version, next.Token = s.index, w.holder.Token
	case fsmpb.WriteOp_KIND_FENCE, fsmpb.WriteOp_KIND_MOVE:
		watermark := next.Watermark
		*next = *old
		next.Watermark = watermark
	}
	switch {
	case op.Kind != fsmpb.WriteOp_KIND_MOVE:
	case op.To != nil:
		next.Lease, next.Watermark = ws[*op.To].lease.Name, ws[*op.To].mark(false)
	default: // whoever wrote it so far, its token is not above this
		next.Lease, next.Watermark = "", w.lease.LastToken
	}
	return next
}

func (s *State) keyEvent(kind fsmpb.WriteOp_Kind, w writer, next, old *Key) {
	e := Event{
		Name: next.Key, Holder: w.holder.Holder, Token: w.holder.Token,
		Watermark: next.Watermark, Version: next.Version, Lease: next.Lease,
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

// countRefusal says whether the fence refused the write, and counts it then.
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
