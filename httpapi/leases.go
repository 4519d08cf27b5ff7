package httpapi

import (
	"encoding/json/v2"
	"net/http"
	"strconv"

	"fencepost/cluster"
	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// This file has the handlers for leases, and the leader's side of claims.
//
// The leader can't see whether the client of a forwarded acquire is still connected. So it may ask the forwarding
// node to "claim" the grant: just before answering its client, that node repeats the acquire with wire.HeaderClaim.
// The leader cancels a grant that nobody claims. If the client disconnects after the claim, the node "unclaims" the
// grant, by repeating the acquire with wire.HeaderUnclaim.

// leases has the handlers of /v1/leases and /v1/renew.
type leases struct {
	service     *service.Service
	arrayLimits json.Options // bounds the length of arrays during decoding
	forwarder   *forward.Forwarder
}

func (l leases) acquire(x *exchange) error {
	request := service.Acquire{Attempt: x.attempt(), Name: x.name, AcquireRequest: x.limits.AcquireDefaults()}
	if err := document.Decode(x.body, &request.AcquireRequest); err != nil {
		return err
	}
	if isClaimOrUnclaim(x) {
		return l.claim(x, request)
	}
	// A valid acquire that may wait counts against the client's limit of open requests. An invalid acquire skips this
	// step, so that its refusal names the real mistake, and not the limit.
	if request.WaitMS > 0 && x.limits.CheckAcquire(&request.AcquireRequest) == nil {
		if err := x.admitLongLived(); err != nil {
			return err
		}
	}
	// Queued is called when the acquire joins the lease's queue.
	request.Options = cluster.AcquireOptions{Placed: x.placed, Queued: x.ticket.FreeSlot, Disconnected: disconnectCheck(x.r), Forwarded: x.forwarded()}
	r, err := l.service.Acquire(x.r.Context(), &x.caller, request)
	return respond(x, r, err)
}

// disconnectCheck returns a function that reports whether r's client has disconnected. An acquire calls it just
// before it answers with a grant.
func disconnectCheck(r *http.Request) func() bool {
	return func() bool { return connection.Gone(r.Context()) }
}

// isClaimOrUnclaim reports whether a request is a forwarding node's claim or unclaim, and not a new acquire.
func isClaimOrUnclaim(x *exchange) bool {
	return x.forwarded() && (x.r.Header.Get(wire.HeaderClaim) != "" || x.r.Header.Get(wire.HeaderUnclaim) != "")
}

// isUnclaim reports whether an authenticated node is unclaiming a grant, or withdrawing a waiter from its queue. That
// needs no permission, because the principal may just have lost its permission.
func isUnclaim(x *exchange) bool {
	// route.stream, the operation's name on a stream, only serves to recognize the acquire route here.
	return x.caller.Node && x.route.stream == wire.StreamOpAcquire && isClaimOrUnclaim(x) && x.r.Header.Get(wire.HeaderUnclaim) != ""
}

// forwardWait forwards an acquire that may wait for the lease called name. If the caller's credentials or permission
// are revoked meanwhile, it aborts the request, and withdraws the waiter at the leader. This node has to do that:
// only it knows the caller's credentials, and the leader may not have loaded the changed permissions yet.
func forwardWait(f *forward.Forwarder, x *exchange, request *forward.Request, name string) error {
	wait := x.caller.Waiting(x.r.Context(), name)
	wait.Begin()
	request.Request = x.r.WithContext(wait.Context)
	err := f.Forward(&x.w, request)
	wait.End()
	if err != nil {
		// If the access was revoked, wait has a refusal. That refusal promises that the caller has neither a place in
		// the queue nor the lease. So return it only if the leader confirms that it has withdrawn the waiter.
		if refusal := wait.Refusal(); refusal != nil && f.Withdraw(request) {
			return refusal
		}
		err = wait.Explain(err)
	}
	return err
}

// claim handles a claim or an unclaim at the leader. The value of its header is the number of the attempt that got the
// grant. An unclaim with the number 0 withdraws a waiter whose access was revoked.
func (l leases) claim(x *exchange, request service.Acquire) error {
	unclaim := x.r.Header.Get(wire.HeaderUnclaim)
	// Only one of the two headers is set, so concatenating them yields its value.
	attempt, err := strconv.ParseUint(x.r.Header.Get(wire.HeaderClaim)+unclaim, 10, 64)
	if err != nil {
		return problem.Invalid(wire.HeaderClaim, "must be the number of an attempt")
	}
	switch {
	case unclaim == "":
		err = l.service.Claim(&x.caller, request, attempt)
	case attempt == 0:
		err = l.service.WithdrawWaiter(x.r.Context(), &x.caller, request)
	default:
		err = l.service.Unclaim(&x.caller, request, attempt)
	}
	return respond(x, service.Result[struct{}]{}, err)
}

func (l leases) cancel(x *exchange) error {
	request := service.Cancel{Attempt: x.attempt(), Name: x.name}
	if err := document.DecodeOptional(x.body, &request.Cancel); err != nil {
		return err
	}
	r, err := l.service.Cancel(x.r.Context(), &x.caller, request)
	return respond(x, r, err)
}

// renewOptions returns the options of a renewal. Queued frees its admission slot once it is queued for a log entry.
// CanWait is true if the client lets it wait briefly, to share that entry with other renewals.
func renewOptions(x *exchange) cluster.RenewOptions {
	return cluster.RenewOptions{Queued: x.ticket.FreeSlot, CanWait: forward.CanWait(x.r.Header)}
}

// renew renews one lease. Like renewMany, it adds a digest of the cluster's members to the answer, by which the client
// notices when they change.
func (l leases) renew(x *exchange) error {
	request := service.Renew{Attempt: x.attempt(), Name: x.name}
	if err := document.Decode(x.body, &request.Renew); err != nil {
		return err
	}
	request.Options = renewOptions(x)
	x.setMembers(l.forwarder.MembersDigest())
	r, err := l.service.Renew(x.r.Context(), &x.caller, request)
	return respond(x, r, err)
}

func (l leases) renewMany(x *exchange) error {
	request := service.RenewMany{Attempt: x.attempt()}
	if err := document.Decode(x.body, &request.RenewMany, l.arrayLimits); err != nil {
		return err
	}
	request.Options = renewOptions(x)
	x.setMembers(l.forwarder.MembersDigest())
	r, err := l.service.RenewMany(x.r.Context(), &x.caller, request)
	x.applyMeta(r.Meta)
	if err != nil {
		return err
	}
	estimatedBytes := 96 * len(r.Value.Results)
	return x.ok(r.Value, estimatedBytes)
}

func (l leases) release(x *exchange) error {
	request := service.Release{Attempt: x.attempt(), Name: x.name, Body: x.body}
	if err := document.Decode(x.body, &request.ReleaseRequest); err != nil {
		return err
	}
	r, err := l.service.Release(x.r.Context(), &x.caller, request)
	return respond(x, r, err)
}

func (l leases) get(x *exchange) error {
	r, err := l.service.GetLease(x.r.Context(), &x.caller, service.Read{Attempt: x.attempt(), Name: x.name, Stale: x.query.stale})
	return respond(x, r, err)
}

// list answers with a page of leases. With all their holders, a full page could take gigabytes. So the page ends before
// the lease with which it would exceed limits.PageBytes. The first lease is always included.
func (l leases) list(x *exchange) error {
	r, err := l.service.ListLeases(x.r.Context(), &x.caller, x.query.list(x.attempt()))
	x.applyMeta(r.Meta)
	if err != nil {
		return err
	}
	page, more := r.Value.Items, r.Value.More
	answerBytes := 64
	for i, lease := range page {
		leaseBytes := lease.DocumentBytes()
		if answerBytes+leaseBytes > x.limits.PageBytes && i > 0 {
			page, more = page[:i], true
			break
		}
		answerBytes += leaseBytes
	}
	answer := &wire.Leases{Leases: make([]wire.Lease, len(page))}
	for i, lease := range page {
		x.w.low.YieldAtItem(i)
		answer.Leases[i] = *lease.Document()
	}
	if more {
		answer.Next = page[len(page)-1].Name
	}
	return x.ok(answer, answerBytes)
}

// unblock answers POST /v1/unblock. After a restore or recovery, the names of the earlier leases are blocked for a
// while, because their holders may still be at work. With this request, an admin ends that wait early.
func (l leases) unblock(x *exchange) error {
	var request wire.UnblockRequest
	if err := document.Decode(x.body, &request); err != nil {
		return err
	}
	r, err := l.service.Unblock(x.r.Context(), &x.caller, x.attempt(), request)
	return respond(x, r, err)
}
