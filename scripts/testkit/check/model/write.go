package model

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
)

func (m *Machine) write(c *fsmpb.Write) *fsmpb.Outcome {
	if field := badWrite(c); field != "" {
		return invalid(field)
	}
	id, seen, refused := m.seen(c.Principal, c.Request)
	if refused != nil {
		return refused
	}
	if seen != nil {
		return seen.Outcome
	}
	o, count := m.check(c)
	if count != nil {
		*count++
		name := c.Ops[o.OpIndex].Key
		e := Event{
			Kind: Refused, Index: m.Index, Name: name, Principal: c.Principal,
			Token: o.Token, Watermark: m.key(name).Watermark, Reason: o.Reason, Lease: m.key(name).Lease,
		}
		if _, h := m.onRecord(o.Token); h != nil {
			e.Holder = h.Holder
		}
		m.events = append(m.events, e)
	}
	if o == nil {
		o = m.change(c)
	}
	if o.Code != fsmpb.Code_CODE_FORBIDDEN && o.Code != fsmpb.Code_CODE_INVALID_REQUEST {
		m.remember(id, c.Request, o, m.Clock+keepRequestMS)
	}
	return o
}

func badWrite(c *fsmpb.Write) string {
	if len(c.Tokens) == 0 {
		return "tokens"
	}
	if len(c.Ops) == 0 {
		return "ops"
	}
	for _, t := range c.Tokens {
		if t.Token == 0 {
			return "token"
		}
		if t.Lease != "" && !nameOK(t.Lease) {
			return "lease"
		}
	}
	for i, op := range c.Ops {
		if !nameOK(op.Key) {
			return "key"
		}
		for _, other := range c.Ops[:i] {
			if other.Key == op.Key {
				return "key"
			}
		}
		if field := badOp(op, len(c.Tokens)); field != "" {
			return field
		}
	}
	return ""
}

func badOp(op *fsmpb.WriteOp, tokens int) string {
	has := func(token uint32) bool { return int(token) < tokens }
	switch op.Kind {
	case fsmpb.WriteOp_KIND_UNSPECIFIED:
		return "op"
	case fsmpb.WriteOp_KIND_CHECK:
		if op.IfVersion == nil {
			return "if_version"
		}
	case fsmpb.WriteOp_KIND_MOVE: // to a lease or to nobody, not both
		if !has(op.By) {
			return "by"
		}
		if op.Open && op.To != nil || !op.Open && (op.To == nil || !has(*op.To)) {
			return "to"
		}
		return ""
	}
	if !has(op.By) {
		return "by"
	}
	if op.To != nil {
		return "to"
	}
	if op.Open && op.Kind != fsmpb.WriteOp_KIND_PUT {
		return "open"
	}
	if op.Force {
		return "force"
	}
	return ""
}

// key is the record of the key, or one that has nothing.
func (m *Machine) key(name string) Key {
	if k := m.Keys[name]; k != nil {
		return *k
	}
	return Key{}
}

// check is all the checks, in their order. count is what counts this refusal;
// those that the fence has no part in are counted nowhere.
func (m *Machine) check(c *fsmpb.Write) (o *fsmpb.Outcome, count *uint64) {
	refused := func(token uint32, i int, why fsmpb.Reason) *fsmpb.Outcome { return m.refused(c, token, i, why) }
	held := c.Guard == fsmpb.Guard_GUARD_HELD
	for _, op := range c.Ops {
		if op.Kind == fsmpb.WriteOp_KIND_MOVE {
			held = true
		}
	}
	// 1. each token
	for i := range c.Tokens {
		if o, count = m.checkToken(c, i, held); o != nil {
			return o, count
		}
	}
	// 2. each key is new, open, or the lease's
	for i, op := range c.Ops {
		owner := m.key(op.Key).Lease
		l, _ := m.onRecord(c.Tokens[op.By].Token)
		if op.Kind != fsmpb.WriteOp_KIND_CHECK && !op.Force && owner != "" && owner != l.Name {
			o = refused(op.By, i, fsmpb.Reason_REASON_WRONG_LEASE)
			o.Code, o.Name = fsmpb.Code_CODE_WRONG_LEASE, owner
			return o, &m.Totals.WrongLease
		}
	}
	// 3. no token is below the watermark of a key that it acts on
	for i, op := range c.Ops {
		if op.Kind == fsmpb.WriteOp_KIND_CHECK {
			continue
		}
		k := m.key(op.Key)
		if m.compared(c.Tokens[op.By].Token, k.Lease == "" && (op.To == nil || *op.To != op.By)) < k.Watermark {
			return refused(op.By, i, fsmpb.Reason_REASON_BELOW_WATERMARK), &m.Totals.BelowWatermark
		}
		if op.To != nil && m.compared(c.Tokens[*op.To].Token, false) < k.Watermark {
			return refused(*op.To, i, fsmpb.Reason_REASON_BELOW_WATERMARK), &m.Totals.BelowWatermark
		}
	}
	// 4. live, if the guard is held
	for i, t := range c.Tokens {
		l, h := m.onRecord(t.Token)
		if held && (l.holder(t.Token) == nil || h.DeadlineMS <= m.Clock) {
			return refused(uint32(i), firstOp(c, uint32(i)), fsmpb.Reason_REASON_NOT_HELD), &m.Totals.NotHeld
		}
	}
	// 5. what is moved is there, and every version matches
	for i, op := range c.Ops {
		if op.Kind == fsmpb.WriteOp_KIND_MOVE && m.Keys[op.Key] == nil {
			return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND, OpIndex: uint32(i), Key: op.Key}, nil
		}
		if version := m.key(op.Key).Version; op.IfVersion != nil && *op.IfVersion != version {
			return &fsmpb.Outcome{
				Code: fsmpb.Code_CODE_VERSION_MISMATCH, Version: version, OpIndex: uint32(i), Key: op.Key,
			}, nil
		}
	}
	return nil, nil
}

func (m *Machine) refused(c *fsmpb.Write, token uint32, op int, why fsmpb.Reason) *fsmpb.Outcome {
	key := c.Ops[op].Key
	return &fsmpb.Outcome{
		Code: fsmpb.Code_CODE_STALE_TOKEN, Reason: why, Token: c.Tokens[token].Token,
		OpIndex: uint32(op), Key: key, Watermark: m.key(key).Watermark,
	}
}

// checkToken: issued, on record, the writer's, of the lease that it is said to be of.
func (m *Machine) checkToken(c *fsmpb.Write, i int, held bool) (o *fsmpb.Outcome, count *uint64) {
	t, first := c.Tokens[i], firstOp(c, uint32(i))
	if t.Token >= m.Index {
		o = m.refused(c, uint32(i), first, fsmpb.Reason_REASON_NONE)
		o.Code = fsmpb.Code_CODE_TOKEN_NOT_ISSUED
		return o, &m.Totals.NotIssued
	}
	l, h := m.onRecord(t.Token)
	if h == nil {
		o, count = m.refused(c, uint32(i), first, fsmpb.Reason_REASON_NOT_ON_RECORD), &m.Totals.NotOnRecord
		if named := m.Leases[t.Lease]; named != nil && named.LastToken > t.Token {
			o.Reason, count = fsmpb.Reason_REASON_NEWER_ISSUED, &m.Totals.NewerIssued
		}
		m.tellEnd(o, t.Lease)
		return o, count
	}
	if h.Principal != c.Principal {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_FORBIDDEN}, nil
	}
	if t.Lease != "" && t.Lease != l.Name {
		return &fsmpb.Outcome{
			Code: fsmpb.Code_CODE_WRONG_LEASE, Reason: fsmpb.Reason_REASON_WRONG_LEASE, Name: l.Name, Token: t.Token, OpIndex: uint32(first),
		}, &m.Totals.WrongLease
	}
	if l.Slots > 1 && !held {
		return invalid("guard"), nil
	}
	return nil, nil
}

// tellEnd adds why a token that is not on record can't write, judged by the lease that the
// request names, or else by the key's.
func (m *Machine) tellEnd(o *fsmpb.Outcome, lease string) {
	if lease == "" {
		lease = m.key(o.Key).Lease
	}
	o.Ended = m.lost(lease, o.Token).Reason
	if o.Ended != fsmpb.Reason_REASON_SUPERSEDED {
		return
	}
	l := m.Leases[lease]
	newest := l.holder(l.LastToken)
	if newest == nil {
		newest = l.Gone
	}
	o.Name, o.Holder, o.LastToken = lease, newest.Holder, newest.Token
}

// firstOp is the first operation that needs the token, or else the first of all.
func firstOp(c *fsmpb.Write, token uint32) int {
	for i, op := range c.Ops {
		if op.Kind != fsmpb.WriteOp_KIND_CHECK && (op.By == token || op.To != nil && *op.To == token) {
			return i
		}
	}
	return 0
}

// onRecord: live, or of a lease with one slot the newest, if its time ran out less
// than ten minutes ago; and above the floor.
func (m *Machine) onRecord(token uint64) (*Lease, *Holder) {
	l := m.Leases[m.nameOf[token]]
	if l == nil {
		return nil, nil
	}
	h, over := l.holder(token), uint64(0)
	if h != nil {
		over = h.DeadlineMS
	} else if l.lastCanWrite() && l.Gone.Token == token {
		h, over = l.Gone, l.EndedMS
	}
	if h != nil && token > m.Floor && (l.Slots > 1 || m.Clock < over+keepEndedMS) {
		return l, h
	}
	return nil, nil
}

// compared is the number that a write with this token is compared by, and leaves: the
// token, but of a shared lease, on its own keys, the oldest live one.
func (m *Machine) compared(token uint64, open bool) uint64 {
	l, _ := m.onRecord(token)
	if oldest := m.oldest(l); !open && l.Slots > 1 && oldest != 0 {
		return oldest
	}
	return token
}

// change does what was asked, after every check.
func (m *Machine) change(c *fsmpb.Write) *fsmpb.Outcome {
	o := &fsmpb.Outcome{Version: m.Index}
	for _, op := range c.Ops {
		o.Ops = append(o.Ops, m.changeOne(c, op))
	}
	return o
}

func (m *Machine) changeOne(c *fsmpb.Write, op *fsmpb.WriteOp) *fsmpb.OpOutcome {
	token := c.Tokens[op.By].Token
	l, h := m.onRecord(token)
	k, done := m.key(op.Key), &fsmpb.OpOutcome{Kind: op.Kind, Key: op.Key}
	e := Event{Index: m.Index, Name: op.Key, Holder: h.Holder, Token: token, PreviousToken: k.Token}
	isNew := m.Keys[op.Key] == nil
	if op.Kind == fsmpb.WriteOp_KIND_CHECK || isNew && op.Kind != fsmpb.WriteOp_KIND_PUT {
		done.Version, done.Watermark = k.Version, k.Watermark
		return done
	}
	if isNew && !op.Open {
		k.Lease = l.Name
	}
	k.Watermark = m.compared(token, k.Lease == "")
	switch op.Kind {
	case fsmpb.WriteOp_KIND_PUT:
		k.Present, k.Value, k.ContentType, k.Version, k.Token = true, string(op.Value), op.ContentType, m.Index, token
		e.Kind = Put
	case fsmpb.WriteOp_KIND_DELETE:
		done.Deleted = k.Present
		k.Present, k.Value, k.ContentType, k.Version, k.Token = false, "", "", 0, 0
		e.Kind = Deleted
	case fsmpb.WriteOp_KIND_FENCE:
		e.Kind = Fenced
	case fsmpb.WriteOp_KIND_MOVE:
		e.Kind, k.Lease, k.Watermark = Moved, "", l.LastToken
		if op.To != nil {
			to := c.Tokens[*op.To].Token
			receiver, _ := m.onRecord(to)
			k.Lease, k.Watermark = receiver.Name, m.compared(to, false)
		}
	}
	k.OwnerToken = m.ownerToken(&k)
	m.Keys[op.Key] = &k
	if !k.Present {
		m.firstBare = min(m.firstBare, k.Watermark)
	}
	e.Watermark, e.Version, e.Lease = k.Watermark, k.Version, k.Lease
	m.events = append(m.events, e)
	done.Version, done.Watermark = k.Version, k.Watermark
	return done
}

// Alone are the writes of an entry as they would be in entries of their own. One whose client
// sent no key has one that tells its place.
func Alone(c *fsmpb.Writes) (alone []*fsmpb.Write) {
	for i, w := range c.GetWrites() {
		if w.Request != nil && w.Request.Key == "" && c.Key != "" {
			w = proto.CloneOf(w)
			w.Request.Key, w.Request.UntilMs = fmt.Sprintf("%s-%d.fencepost-until-%d", c.Key, i, c.UntilMs), c.UntilMs
		}
		alone = append(alone, w)
	}
	return alone
}

// seen looks a request up, and counts the attempt if it is the same again. refused: the
// key is another request's, or it is not known any more whose it is.
func (m *Machine) seen(principal string, r *fsmpb.Request) (id *ID, seen *Request, refused *fsmpb.Outcome) {
	id, seen, refused = m.find(principal, r)
	switch {
	case seen != nil:
		seen.Attempt++
	case id != nil && refused == nil && r.GetUntilMs() > m.Clock+keepRequestMS:
		refused = &fsmpb.Outcome{Code: fsmpb.Code_CODE_KEY_EXPIRED}
	}
	return id, seen, refused
}

func (m *Machine) find(principal string, r *fsmpb.Request) (id *ID, seen *Request, refused *fsmpb.Outcome) {
	if r.GetKey() == "" {
		return nil, nil, nil
	}
	id = &ID{principal, r.Path, r.Key}
	seen = m.Requests[*id]
	switch {
	case seen == nil && r.UntilMs > 0 && m.Clock >= r.UntilMs, seen == nil && m.passed(*id):
		return id, nil, &fsmpb.Outcome{Code: fsmpb.Code_CODE_KEY_EXPIRED}
	case seen != nil && seen.digest != string(r.Digest) && !seen.anyDigest:
		return id, nil, &fsmpb.Outcome{Code: fsmpb.Code_CODE_KEY_REUSED}
	}
	return id, seen, nil
}

// remember keeps what the entry decided about a new request until goneAt; for a
// grant or a waiter (0) as long as the lease and the wait last. If the server
// made the key, 30 s from when the outcome is final, and at least until the key expires.
func (m *Machine) remember(id *ID, r *fsmpb.Request, o *fsmpb.Outcome, goneAt uint64) {
	if id == nil {
		return
	}
	if r.UntilMs > 0 && o.Code != fsmpb.Code_CODE_QUEUED {
		goneAt = max(m.Clock+keepServerMadeMS, r.UntilMs)
	}
	o.Index, o.Attempt = m.Index, 1
	seen := &Request{
		digest: string(r.Digest), until: r.UntilMs, Attempt: 1, Outcome: o, GoneMS: goneAt,
	}
	m.enterLane(*id, seen)
	m.Requests[*id] = seen
	m.goes(seen)
}

// decide gives a request that is remembered another outcome.
func (m *Machine) decide(id ID, o *fsmpb.Outcome, goneAt uint64) {
	r := m.Requests[id]
	r.Outcome, r.GoneMS = o, goneAt
	if r.until > 0 {
		r.GoneMS = max(m.Clock+keepServerMadeMS, r.until)
	}
	m.goes(r)
	o.Index, o.Attempt = m.Index, r.Attempt
}

func (m *Machine) setNode(c *fsmpb.SetNode) *fsmpb.Outcome {
	if c.Node.GetName() == "" || c.Node.GetId() == "" {
		return invalid("node")
	}
	if c.ClusterId == "" || m.ClusterID != "" && m.ClusterID != c.ClusterId {
		return invalid("cluster_id")
	}
	if c.Node.Understands < m.Format {
		return invalid("understands")
	}
	m.understands[c.Node.Name] = c.Node.Understands
	m.ClusterID = c.ClusterId
	m.Nodes[c.Node.Name] = c.Node.Id
	return &fsmpb.Outcome{}
}

func (m *Machine) removeNode(c *fsmpb.RemoveNode) *fsmpb.Outcome {
	if id, ok := m.Nodes[c.Name]; !ok || id != c.Id {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND}
	}
	delete(m.Nodes, c.Name)
	return &fsmpb.Outcome{}
}
