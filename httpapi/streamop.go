package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"time"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// A streamedOperation is one request that arrived as a line on a stream (see stream.go). It has the same permission
// check, admission class, limits and metrics as the equivalent plain HTTP request.
type streamedOperation struct {
	wire.StreamRequest
	stream   *operationStream
	caller   service.Caller
	received time.Time
	index    uint64 // the log index that the answer reflects
}

// answer runs the operation, and appends the line with its result or its problem to b.
func (o *streamedOperation) answer(ctx context.Context, b []byte) []byte {
	s, h := o.stream, o.stream.h
	// An unknown operation gets the placeholder route, unrouted, and is refused by checkFields.
	route := cmp.Or(h.router.streamed[o.Op], h.router.unrouted)
	ticket := admission.Ticket{Control: h.admission, Client: s.client}
	defer ticket.End()
	status, read := http.StatusOK, route.method == http.MethodGet
	result, err := o.run(ctx, route, &ticket)
	if err == nil {
		b = s.appendAnswer(b, o.ID, o.index, `,"result":`, result)
		// If the answer to a read is too large for a stream, discard it, and send a refusal instead.
		if read && len(b) > wire.MaxStreamRead {
			err = problem.TooLarge("result", int64(len(b)), wire.MaxStreamRead)
			b = b[:0]
		}
	}
	if err != nil {
		mutation := !read
		p := h.problemOf(err, mutation, notRemoved, s.id, route.path)
		status = p.Status
		// As for a plain request, delay the refusal so that retries can't keep the node busy. A cheap refusal, such
		// as of an invalid request, is delayed if the client gets very many; s.pause stops the reading of the stream
		// meanwhile. A 503 is delayed if other requests are waiting for an admission slot.
		if needsPacing(p) {
			ticket.PaceRefusalAndPause(ctx, &s.pause)
		} else if status == http.StatusServiceUnavailable {
			ticket.DelayIfCrowded(ctx)
		}
		b = s.appendAnswer(b, o.ID, o.index, `,"problem":`, p)
	}
	h.metrics.streamed.Inc()
	route.observe(route.method, status, time.Since(o.received))
	return b
}

// run admits the operation like a plain request, and then executes it. Admitting means checking the rate limit, the
// fields and the permission (route.need), and waiting for an admission slot.
func (o *streamedOperation) run(ctx context.Context, route *route, ticket *admission.Ticket) (result any, err error) {
	h := o.stream.h
	if err := cmp.Or(ticket.CheckRate(route.class, h.limits.ClientRate), o.checkFields(route)); err != nil {
		return nil, err
	}
	o.caller.Method, o.caller.Path = o.Op, o.Name // for the audit log
	if err := route.need(&o.caller, o.Name); err != nil {
		return nil, err
	}
	a := service.Attempt{Received: o.received, AtLeader: true} // Accept has checked that this node leads
	if route.method != http.MethodGet {
		if a.Key, err = service.ParseIdempotencyKey(o.IdempotencyKey); err != nil {
			return nil, err
		}
	}
	var noUrgency func() uint64 // only renewals have one, and streams don't carry them
	dropBody := func() { o.Body, o.Value = nil, nil }
	if err := ticket.AwaitSlot(ctx, route.class, len(o.Body)+len(o.Value), noUrgency, dropBody); err != nil {
		return nil, err
	}
	return o.call(ctx, h, a)
}

// checkFields refuses an unknown operation, and any field that doesn't apply to the operation. Ignoring such a field
// would be unsafe: the client may rely on it as a condition, as with if_version.
func (o *streamedOperation) checkFields(route *route) error {
	if route.stream == "" { // only the placeholder route has no name on a stream
		return problem.Invalid("op", "is not an operation of a stream: send a plain request")
	}
	put := o.Op == wire.StreamOpPut
	write := put || o.Op == wire.StreamOpDelete || o.Op == wire.StreamOpFence
	for _, rule := range [...]struct {
		field     string
		misplaced bool
	}{
		{"name", o.Name != "" && o.Op == wire.StreamOpTxn}, {"body", o.Body != nil && (write || route.method == http.MethodGet)},
		{"token", o.Token != 0 && !write}, {"guard", o.Guard != nil && !write}, {"lease", o.Lease != nil && !write},
		{"open", o.Open && !write}, {"if_version", o.IfVersion != nil && !write},
		{"content_type", o.ContentType != "" && !put}, {"value_base64", o.Value != nil && !put},
	} {
		if rule.misplaced {
			return problem.Invalid(rule.field, "does not apply to "+o.Op)
		}
	}
	return nil
}

// call decodes the operation's body, calls the service, and returns the value to send as the result.
func (o *streamedOperation) call(ctx context.Context, h *Handler, a service.Attempt) (any, error) {
	switch o.Op {
	case wire.StreamOpAcquire:
		q := service.Acquire{Attempt: a, Name: o.Name, AcquireRequest: h.limits.AcquireDefaults()}
		if err := document.Decode(o.Body, &q.AcquireRequest); err != nil {
			return nil, err
		}
		if q.WaitMS > 0 {
			return nil, problem.Invalid("wait_ms", "must be 0 on a stream: wait with a plain request")
		}
		// The acquire uses this to check that the client is still connected, just before it answers with a grant.
		q.Options.Disconnected = disconnectCheck(o.stream.r)
		r, err := h.service.Acquire(ctx, &o.caller, q)
		return o.result(r.Meta, r.Value, err)
	case wire.StreamOpRelease:
		q := service.Release{Attempt: a, Name: o.Name, Body: o.Body}
		if err := document.Decode(o.Body, &q.ReleaseRequest); err != nil {
			return nil, err
		}
		r, err := h.service.Release(ctx, &o.caller, q)
		return o.result(r.Meta, r.Value, err)
	case wire.StreamOpTxn:
		q := service.Txn{Attempt: a, Body: o.Body}
		if err := document.DecodeTxn(o.Body, &q.Txn, h.streams.arrayLimits); err != nil {
			return nil, err
		}
		r, err := h.service.Txn(ctx, &o.caller, q)
		return o.result(r.Meta, r.Value, err)
	case wire.StreamOpGetLease:
		r, err := h.service.GetLease(ctx, &o.caller, service.Read{Attempt: a, Name: o.Name})
		return o.result(r.Meta, r.Value, err)
	case wire.StreamOpGet:
		r, err := h.service.GetKey(ctx, &o.caller, service.Read{Attempt: a, Name: o.Name})
		if err == nil && len(r.Value.Value) > wire.MaxStreamRead {
			err = problem.TooLarge("result", int64(len(r.Value.Value)), wire.MaxStreamRead)
		}
		if err != nil {
			return o.result(r.Meta, nil, err)
		}
		return o.result(r.Meta, keyDocument(r.Value, includeValue), nil)
	}
	return o.write(ctx, h, a)
}

// write executes a put, a delete or a fence.
func (o *streamedOperation) write(ctx context.Context, h *Handler, a service.Attempt) (any, error) {
	fence, err := h.limits.ParseFence(o.fenceHeaders())
	if err != nil {
		return nil, err
	}
	q := service.KeyWrite{Attempt: a, Name: o.Name, Fence: fence, Value: o.Value, ContentType: o.ContentType}
	switch o.Op {
	case wire.StreamOpPut:
		r, err := h.service.Put(ctx, &o.caller, q)
		return o.result(r.Meta, r.Value, err)
	case wire.StreamOpDelete:
		r, err := h.service.Delete(ctx, &o.caller, q)
		return o.result(r.Meta, r.Value, err)
	}
	r, err := h.service.Fence(ctx, &o.caller, q)
	return o.result(r.Meta, r.Value, err)
}

// fenceHeaders returns the headers that the same write would have as a plain request. So a retry is recognized even
// if one attempt uses a stream and the other doesn't.
func (o *streamedOperation) fenceHeaders() (h service.FenceHeaders) {
	if o.Token != 0 {
		h.Token = []string{strconv.FormatUint(o.Token, 10)}
	}
	if o.Guard != nil {
		h.Guard = []string{*o.Guard}
	}
	if o.Lease != nil {
		h.Lease = []string{*o.Lease}
	}
	if o.Open {
		h.Open = []string{"true"}
	}
	if o.IfVersion != nil && *o.IfVersion == 0 { // version 0 requires that the key has no value
		h.IfNoneMatch = []string{"*"}
	} else if o.IfVersion != nil {
		h.IfMatch = []string{entityTag(*o.IfVersion)}
	}
	return h
}

// result takes the parts of a service call's result. It stores m.Index as the answer's index, unless that is 0, and
// returns value and err unchanged.
func (o *streamedOperation) result(m service.Meta, value any, err error) (any, error) {
	o.index = cmp.Or(m.Index, o.index)
	return value, err
}
