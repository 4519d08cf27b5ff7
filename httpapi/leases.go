package httpapi

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// acquire answers POST /v1/leases/{name}/acquire.
func (x *exchange) acquire() {
	if !x.readKey() || !x.readJSON() {
		return
	}
	q, e := x.h.limits.decodeAcquire(x.body)
	if !x.valid(e) {
		return
	}
	c := &fsmpb.Acquire{Holder: q.Holder, TtlMs: q.TTLMS, WaitMs: q.WaitMS, GraceMs: q.GraceMS, Slots: q.Slots, Take: q.Take}
	size := 0
	for name, value := range q.Metadata {
		size += len(name) + len(value)
		c.Metadata = append(c.Metadata, &fsmpb.Pair{Key: name, Value: value})
	}
	slices.SortFunc(c.Metadata, func(a, b *fsmpb.Pair) int { return cmp.Compare(a.Key, b.Key) })
	if size > x.h.limits.MetadataBytes {
		x.tooLarge("metadata", x.h.limits.MetadataBytes)
		return
	}
	x.patience = time.Duration(c.WaitMs) * time.Millisecond
	if c.WaitMs > 0 {
		end, ok := x.stay()
		if !ok {
			return
		}
		defer end()
	}
	if x.elsewhere(true) {
		return
	}
	c.Name, c.Principal, c.Request = x.name, x.caller, x.request(acquirePath(x.name), func(d *digest) { d.acquire(c) })
	ctx := cluster.WhenQueued(x.r.Context(), x.leave)
	if c.WaitMs > 0 {
		ctx = cluster.WithDisconnectCheck(ctx, x.clientGone)
	}
	if x.forwarded() {
		if x.claims() {
			x.claim(c)
			return
		}
		ctx = cluster.Forwarded(ctx)
	}
	reply, err := x.h.node.Acquire(ctx, x.received, c)
	if err != nil {
		x.failed(err, true)
		return
	}
	if reply.Claim > 0 {
		x.w.Header()[wire.HeaderClaim] = []string{strconv.FormatUint(reply.Claim, 10)}
	}
	x.setIndex(reply.Index)
	o := reply.Outcome
	if !x.done(o, reply.Waited, false) || reply.Waited > 0 && !x.stillMayHave(c) {
		return
	}
	x.reviewName(x.name)
	x.ok(&wire.Acquired{
		Name: o.Name, Holder: o.Holder, Token: o.Token, TTLMS: o.TtlMs, ExpiresInMS: o.ExpiresInMs, WaitedMS: milliseconds(reply.Waited),
		PreviousToken: o.PreviousToken, OldestToken: o.OldestToken, Slots: o.Slots, Take: o.Take, Metadata: q.Metadata, // a repetition has the same, since its digest has
	})
}

// decodeAcquire reads the body of an acquire.
func (l *Limits) decodeAcquire(body []byte) (*wire.AcquireRequest, *invalidField) {
	q := &wire.AcquireRequest{TTLMS: l.DefaultTTLMS, Slots: 1, Take: 1}
	if e := decode(body, q); e != nil {
		return q, e
	}
	if q.Slots >= 1 && q.Slots <= fsm.MaxSlots && q.Take > q.Slots {
		return q, &invalidField{"take", "must not be more than the lease's slots, which are " + strconv.FormatUint(q.Slots, 10)}
	}
	return q, cmp.Or(
		l.checkHolder(q.Holder),
		within("ttl_ms", q.TTLMS, l.MinTTLMS, l.MaxTTLMS),
		within("wait_ms", q.WaitMS, 0, l.MaxWaitMS),
		within("grace_ms", q.GraceMS, 0, l.MaxGraceMS),
		within("slots", q.Slots, 1, fsm.MaxSlots),
		within("take", q.Take, 1, fsm.MaxSlots),
	)
}

func (l *Limits) checkHolder(holder string) *invalidField {
	switch {
	case holder == "" || len(holder) > l.HolderBytes:
		return &invalidField{"holder", "must have 1 to " + strconv.Itoa(l.HolderBytes) + " bytes"}
	case fsm.HasControl(holder):
		return &invalidField{"holder", "must not contain control characters"}
	}
	return nil
}

// acquire adds what was asked for, with defaults filled in. How long the request was ready to
// wait is not part of it, and so may differ between repetitions.
func (d *digest) acquire(c *fsmpb.Acquire) {
	waitMS := c.WaitMs
	c.WaitMs = 0
	b, err := proto.Marshal(c)
	if err != nil {
		panic(err) // it was decoded from JSON, so all text is UTF-8
	}
	d.bytes(b)
	c.WaitMs = waitMS
}

// metadata is a lease's as documents have it.
func metadata(pairs []*fsmpb.Pair) map[string]string {
	if len(pairs) == 0 {
		return nil
	}
	m := make(map[string]string, len(pairs))
	for _, p := range pairs {
		m[p.Key] = p.Value
	}
	return m
}

// claims says that a node forwards no acquire, but a claim of the lease that it got.
func (x *exchange) claims() bool {
	return x.forwarded() && (x.r.Header.Get(wire.HeaderClaim) != "" || x.r.Header.Get(wire.HeaderUnclaim) != "")
}

// claim answers a node that is about to answer its client, or has lost it.
func (x *exchange) claim(c *fsmpb.Acquire) {
	unclaim := x.r.Header.Get(wire.HeaderUnclaim)
	attempt, err := strconv.ParseUint(x.r.Header.Get(wire.HeaderClaim)+unclaim, 10, 64)
	switch {
	case err != nil:
		x.invalid(wire.HeaderClaim, "must be the number of an attempt")
	case unclaim != "":
		x.h.node.Unclaim(c, attempt)
		x.ok(struct{}{})
	case x.h.node.Claim(c, attempt):
		x.ok(struct{}{})
	default:
		x.refuse(wire.CodeOutcomeUnknown, "the lease is being cancelled, since nobody was there to be answered")
	}
}

// acquirePath is the scope of an acquire's Idempotency-Key, which a cancel names
// too.
func acquirePath(name string) string { return "/v1/leases/" + name + "/acquire" }

// cancel answers POST /v1/leases/{name}/cancel. Its Idempotency-Key is that of
// the acquire to cancel; it needs none of its own, since twice comes to the same.
func (x *exchange) cancel() {
	if !x.readUnusedKey() || !x.readJSON() {
		return
	}
	var q cancelRequest
	if len(x.body) > 0 && !x.valid(decode(x.body, &q)) {
		return
	}
	switch {
	case q.Ticket != nil:
		if x.valid(within("ticket", *q.Ticket, 1, wire.MaxNumber)) {
			x.cancelTicket(*q.Ticket)
		}
		return
	case x.key == "":
		x.invalid(wire.HeaderIdempotencyKey, "is required: that of the acquire to cancel; or give the ticket of a waiter")
		return
	}
	c := &fsmpb.Cancel{Name: x.name, Principal: x.caller, Request: x.request(acquirePath(x.name), func(*digest) {})}
	if x.elsewhere(true) {
		return
	}
	reply, err := x.h.node.Cancel(x.r.Context(), x.received, c)
	if err != nil {
		x.failed(err, true)
		return
	}
	x.setIndex(reply.Index)
	if !x.done(reply.Outcome, reply.Waited, false) {
		return
	}
	x.ok(&wire.Cancelled{Cancelled: reply.Outcome.Cancelled})
}

// cancelTicket takes somebody out of the queue by repeating the acquire without any time to wait.
// So a lease that was granted in the meantime stays, which a Cancel would end.
func (x *exchange) cancelTicket(ticket uint64) {
	if x.elsewhere(true) {
		return
	}
	var w *fsm.Waiter
	if _, err := x.h.node.Read(x.r.Context(), false, func(s *fsm.State) { w, _ = s.Waiter(x.name, ticket) }); err != nil {
		x.failed(err, false)
		return
	}
	switch {
	case w == nil:
		x.ok(&wire.Cancelled{})
		return
	case w.Acquire.Principal != x.caller && !x.unrestricted() && !x.isAdmin():
		x.denied("the place in the queue belongs to another principal")
		return
	}
	c := proto.CloneOf(w.Acquire)
	c.WaitMs = 0
	reply, err := x.h.node.Acquire(cluster.Forwarded(x.r.Context()), x.received, c) // the lease isn't for us to take
	if err != nil {
		x.failed(err, true)
		return
	}
	x.setIndex(reply.Index)
	x.ok(&wire.Cancelled{Cancelled: reply.Outcome.Code == fsmpb.Code_CODE_LEASE_HELD})
}

// renew answers POST /v1/leases/{name}/renew. A renewal says by when the lease
// ends at the earliest and never shortens it, so it may be repeated without
// being remembered; an Idempotency-Key is checked and otherwise of no effect.
func (x *exchange) renew() {
	if !x.readUnusedKey() || !x.readJSON() {
		return
	}
	var q renewRequest
	e := decode(x.body, &q)
	if e == nil {
		e = x.h.limits.checkRenewal(q.Token, q.TTLMS)
	}
	if !x.valid(e) {
		return
	}
	r := &fsmpb.Renewal{Name: x.name, Token: q.Token, TtlMs: orZero(q.TTLMS)}
	outcomes, ok := x.proposeRenewals([]*fsmpb.Renewal{r})
	if !ok {
		return
	}
	o := outcomes[0]
	if !x.done(o, 0, false) {
		return
	}
	x.ok(&wire.Renewed{Name: o.Name, Token: o.Token, TTLMS: o.TtlMs, ExpiresInMS: o.ExpiresInMs})
}

// readUnusedKey checks the Idempotency-Key of a call that needs none.
func (x *exchange) readUnusedKey() bool {
	return len(x.r.Header["Idempotency-Key"]) == 0 || x.readKey()
}

// proposeRenewals asks this node first: it can refuse tokens that hold nothing any more, be it
// the leader or not. What it can't decide goes to the leader.
func (x *exchange) proposeRenewals(rs []*fsmpb.Renewal) ([]*fsmpb.Outcome, bool) {
	for _, r := range rs {
		if r.Principal = x.caller; !x.may(access.Acquire, r.Name) {
			return nil, false
		}
	}
	reply, err := x.h.node.Renew(cluster.WhenQueued(x.r.Context(), x.leave), rs)
	if errors.Is(err, cluster.ErrNoLeader) && x.elsewhere(true) {
		return nil, false
	}
	if err == nil && len(reply.Outcome) != len(rs) {
		err = errors.New("the node answered another number of renewals than were asked for")
	}
	if err != nil {
		x.failed(err, true)
		return nil, false
	}
	x.setIndex(reply.Index)
	for i, o := range reply.Outcome {
		if o.Reason == fsmpb.Reason_REASON_WRONG_LEASE && !x.knows(o.Name) {
			reply.Outcome[i] = discreet(o)
		}
	}
	return reply.Outcome, true
}

// renewMany answers POST /v1/renew.
func (x *exchange) renewMany() {
	if !x.readUnusedKey() || !x.readDocument(x.h.limits.BatchBytes) {
		return
	}
	rs, e := x.h.decodeRenewals(x.body)
	if !x.valid(e) {
		return
	}
	outcomes, ok := x.proposeRenewals(rs)
	if !ok {
		return
	}
	results := make([]wire.RenewResult, len(rs))
	for i, o := range outcomes {
		results[i] = wire.RenewResult{Name: rs[i].Name, Token: rs[i].Token, Code: codeOf(o.Code), Reason: reasonOf(o.Reason)}
		if results[i].Code == "" {
			results[i].ExpiresInMS = o.ExpiresInMs
		}
	}
	x.okLarge(&wire.RenewedMany{Results: results}, 96*len(results))
}

func (h *Handler) decodeRenewals(body []byte) ([]*fsmpb.Renewal, *invalidField) {
	var q renewManyRequest
	l, e := &h.limits, decode(body, &q, h.arrays)
	if e == nil && len(q.Leases) == 0 {
		e = &invalidField{"leases", "must have 1 to " + strconv.Itoa(l.BatchRenewals) + " elements"}
	}
	all, rs := make([]fsmpb.Renewal, len(q.Leases)), make([]*fsmpb.Renewal, len(q.Leases))
	for i, r := range q.Leases {
		if e == nil {
			e = cmp.Or(l.checkName("name", r.Name), l.checkRenewal(r.Token, r.TTLMS)).of("leases", i)
		}
		rs[i] = &all[i]
		rs[i].Name, rs[i].Token, rs[i].TtlMs = r.Name, r.Token, orZero(r.TTLMS)
	}
	return rs, e
}

// release answers POST /v1/leases/{name}/release.
func (x *exchange) release() {
	if !x.readKey() || !x.readJSON() {
		return
	}
	var q wire.ReleaseRequest
	e := decode(x.body, &q)
	if e == nil {
		e = checkToken("token", q.Token)
	}
	if !x.valid(e) || x.elsewhere(true) {
		return
	}
	c := &fsmpb.Release{Name: x.name, Principal: x.caller, Token: q.Token}
	x.releaseAsAdmin(c)
	c.Request = x.request("/v1/leases/"+x.name+"/release", func(d *digest) { d.bytes(x.body) })
	reply, err := x.h.node.Release(x.r.Context(), x.received, c)
	if err != nil {
		x.failed(err, true)
		return
	}
	x.setIndex(reply.Index)
	if !x.done(reply.Outcome, reply.Waited, false) {
		return
	}
	x.ok(&wire.Released{Released: reply.Outcome.Released})
}
