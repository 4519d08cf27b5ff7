package httpapi

import (
	"net/http"
	"strconv"

	"github.com/go-json-experiment/json"

	"fencepost/cluster"
	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// leases has the handlers of /v1/leases and /v1/renew.
type leases struct {
	service   *service.Service
	arrays    json.Options // to decode requests that have arrays
	forwarder *forward.Forwarder
}

func (l leases) acquire(x *exchange) error {
	q := service.Acquire{Attempt: x.attempt(), Name: x.name, AcquireRequest: x.limits.AcquireDefaults()}
	if err := document.Decode(x.body, &q.AcquireRequest); err != nil {
		return err
	}
	if claims(x) {
		return l.claim(x, q)
	}
	if q.WaitMS > 0 && x.limits.CheckAcquire(&q.AcquireRequest) == nil { // else it is refused for that
		if err := x.stay(); err != nil {
			return err
		}
	}
	q.Options = cluster.AcquireOptions{Queued: x.ticket.Leave, Disconnected: disconnectCheck(x.r), Forwarded: x.forwarded()}
	r, err := l.service.Acquire(x.r.Context(), &x.caller, q)
	return respond(x, r, err)
}

// disconnectCheck lets an acquire look at the request's connection just before it answers with a lease.
func disconnectCheck(r *http.Request) func() bool {
	return func() bool { return connection.Gone(r.Context()) }
}

// claims says that a node forwards no acquire, but a claim of the lease that it got.
func claims(x *exchange) bool {
	return x.forwarded() && (x.r.Header.Get(wire.HeaderClaim) != "" || x.r.Header.Get(wire.HeaderUnclaim) != "")
}

// givesBack says that a node returns a lease or a place in the queue. That needs no permission: the
// principal may just have lost it.
func givesBack(x *exchange) bool {
	return x.caller.Node && x.route.stream == wire.StreamOpAcquire && claims(x) && x.r.Header.Get(wire.HeaderUnclaim) != ""
}

// forwardWait forwards an acquire that may wait, for as long as the caller may have the lease. Only this
// node knows the caller's credentials, and the leader may not have the changed permissions yet.
func forwardWait(f *forward.Forwarder, x *exchange, q *forward.Request, name string) error {
	wait := x.caller.Waiting(x.r.Context(), name)
	wait.Begin()
	q.Request = x.r.WithContext(wait.Context)
	err := f.Forward(&x.w, q)
	wait.End()
	if err != nil {
		if refusal := wait.Refusal(); refusal != nil && f.Withdraw(q) {
			return refusal
		}
		err = wait.Explain(err)
	}
	return err
}

func (l leases) claim(x *exchange, q service.Acquire) error {
	unclaim := x.r.Header.Get(wire.HeaderUnclaim)
	attempt, err := strconv.ParseUint(x.r.Header.Get(wire.HeaderClaim)+unclaim, 10, 64)
	if err != nil {
		return problem.Invalid(wire.HeaderClaim, "must be the number of an attempt")
	}
	return respond(x, service.Result[struct{}]{}, l.service.Claim(x.r.Context(), &x.caller, q, attempt, unclaim == ""))
}

func (l leases) cancel(x *exchange) error {
	q := service.Cancel{Attempt: x.attempt(), Name: x.name}
	if err := document.DecodeOptional(x.body, &q.Cancel); err != nil {
		return err
	}
	r, err := l.service.Cancel(x.r.Context(), &x.caller, q)
	return respond(x, r, err)
}

func renewOptions(x *exchange) cluster.RenewOptions {
	return cluster.RenewOptions{Queued: x.ticket.Leave, CanWait: forward.CanWait(x.r.Header)}
}

func (l leases) renew(x *exchange) error {
	q := service.Renew{Attempt: x.attempt(), Name: x.name}
	if err := document.Decode(x.body, &q.Renew); err != nil {
		return err
	}
	q.Options = renewOptions(x)
	x.setMembers(l.forwarder.MembersDigest())
	r, err := l.service.Renew(x.r.Context(), &x.caller, q)
	return respond(x, r, err)
}

func (l leases) renewMany(x *exchange) error {
	q := service.RenewMany{Attempt: x.attempt()}
	if err := document.Decode(x.body, &q.RenewMany, l.arrays); err != nil {
		return err
	}
	q.Options = renewOptions(x)
	x.setMembers(l.forwarder.MembersDigest())
	r, err := l.service.RenewMany(x.r.Context(), &x.caller, q)
	x.note(r.Meta)
	if err != nil {
		return err
	}
	return x.ok(r.Value, 96*len(r.Value.Results))
}

func (l leases) release(x *exchange) error {
	q := service.Release{Attempt: x.attempt(), Name: x.name, Body: x.body}
	if err := document.Decode(x.body, &q.ReleaseRequest); err != nil {
		return err
	}
	r, err := l.service.Release(x.r.Context(), &x.caller, q)
	return respond(x, r, err)
}

func (l leases) get(x *exchange) error {
	r, err := l.service.GetLease(x.r.Context(), &x.caller, service.Read{Attempt: x.attempt(), Name: x.name, Stale: x.query.stale})
	return respond(x, r, err)
}

func (l leases) list(x *exchange) error {
	r, err := l.service.ListLeases(x.r.Context(), &x.caller, x.query.list(x.attempt()))
	x.note(r.Meta)
	if err != nil {
		return err
	}
	page := r.Value.Items
	answer := &wire.Leases{Leases: make([]wire.Lease, len(page))}
	for i, l := range page {
		x.w.low.Item(i)
		answer.Leases[i] = *l.Document()
	}
	if r.Value.More {
		answer.Next = page[len(page)-1].Name
	}
	return x.ok(answer, 384*len(page)+64)
}

func (l leases) unblock(x *exchange) error {
	var q wire.UnblockRequest
	if err := document.Decode(x.body, &q); err != nil {
		return err
	}
	r, err := l.service.Unblock(x.r.Context(), &x.caller, x.attempt(), q)
	return respond(x, r, err)
}
