package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"fencepost/client/internal/call"
	"fencepost/httpapi/wire"
)

// This file has the plain calls on leases. Unlike Client.Acquire, they renew nothing in the background.
//
// c.post makes a call with a JSON body, and decodes the answer into its last argument. answer.Sent.Mono is when the
// answered attempt was sent, by the monotonic clock. An acquisition has the options and the state of one acquire.

// A Grant is a lease that you renew yourself. It has the fields of [Acquired], such as Name and Token.
type Grant struct {
	Acquired
	// Until is when you must have renewed the lease, or stopped working. It counts from when the request was
	// sent, on this process's monotonic clock. Stop a little earlier, and remember that a process can be paused.
	Until time.Time
}

// Renewed is a lease that [Client.Renew] has extended. It has the fields of [RenewedLease].
type Renewed struct {
	wire.Renewed
	Until time.Time // as in Grant
}

// Grant acquires a lease, but does not renew it: call [Client.Renew] in time, and [Client.Release] at the end.
// Most programs should use [Client.Do] or [Client.Acquire] instead.
//
// It returns [ErrHeld] if somebody else holds the lease, and still does after the [Wait]. If ctx ends during
// the wait, the cluster drops the waiter within seconds. [Client.Cancel] drops it at once.
func (c *Client) Grant(ctx context.Context, name string, opts ...AcquireOption) (*Grant, error) {
	acq, err := newAcquisition(name, c.config.holder, opts)
	if err != nil {
		return nil, err
	}
	if acq.wait > 0 {
		c.warnIfNested(ctx, name, &acq)
	}
	var g *Grant
	err = acq.requeueUntilGranted(ctx, func() (err error) {
		g, _, err = c.grant(ctx, name, &acq)
		return err
	})
	return g, err
}

// grant makes one acquire call, and returns the grant with the node's answer. If the acquire has to queue,
// grant also triggers the hook Waiting, at most once for each acquisition.
func (c *Client) grant(ctx context.Context, name string, acq *acquisition) (*Grant, call.Answer, error) {
	req := acq.request(name)
	// acq.hooks queues the calls of the application's Hooks. Before the grant, only the hook Waiting needs it.
	if acq.hooks == nil && acq.wait > 0 && c.keeper.hooks.Waiting != nil {
		acq.hooks = new(hookQueue)
	}
	hooks := acq.hooks // a copy for the closure: capturing acq would move it to the heap in every acquire
	needsWaitingHook := hooks != nil && !hooks.waitingReported && acq.wait > 0
	// With OnQueue, the call first asks without waiting, and calls OnQueue if the lease is held. That extra request
	// is not possible if the application has set its own idempotency key.
	if needsWaitingHook && appIdempotencyKey(ctx) == "" {
		req.OnQueue = func() { c.keeper.queueWaitingHook(name, hooks) }
	}
	g := new(Grant)
	answer, err := c.post(ctx, "acquire "+name, &req, acq.AcquireRequest, &g.Acquired)
	acq.multiplier = req.TimeoutMultiplier // keep the timeouts that slow answers have lengthened, in case the acquire queues again
	// With the application's own idempotency key, only the result shows that the acquire has waited.
	if needsWaitingHook && appIdempotencyKey(ctx) != "" && (g.WaitedMS > 0 || errors.Is(err, ErrHeld)) {
		c.keeper.queueWaitingHook(name, hooks)
	}
	if err != nil {
		err = withGiven(err, "ttl_ms", acq.ttl)
		return nil, answer, withGiven(err, "grace_ms", acq.grace)
	}
	g.Until = answer.Sent.Mono.Add(duration(g.ExpiresInMS + g.WaitedMS)) // the TTL began only after the wait in the queue
	return g, answer, nil
}

// Renew extends a lease from [Client.Grant] by ttl, or by its current TTL if ttl is 0. It never shortens
// the lease. It returns [ErrLost] if the token no longer holds the lease.
//
// Renew accepts only an answer that arrives within the attempt timeout. That protects callers that count
// the TTL from when Renew returns, as Kubernetes' leader election does. [Client.RenewMany] also accepts slower answers.
func (c *Client) Renew(ctx context.Context, name string, token uint64, ttl time.Duration) (*Renewed, error) {
	if ttl < 0 {
		return nil, callError("renew "+name, invalid("ttl_ms", "a TTL must not be negative, as %s is", ttl))
	}
	req := call.Post(call.LeasePath(name) + "/renew")
	req.NoHedging = true
	r := new(Renewed)
	answer, err := c.post(ctx, "renew "+name, &req, wire.RenewRequest{Token: token, TTLMS: milliseconds(ttl)}, &r.Renewed)
	if err != nil {
		return nil, withGiven(err, "ttl_ms", ttl)
	}
	r.Until = answer.Sent.Mono.Add(duration(r.ExpiresInMS))
	return r, nil
}

// RenewMany renews up to 1,000 leases in one request. The results are in the same order as the leases.
// A result that has a Code is a refusal of that lease alone. Each result's ExpiresInMS counts from sent.
func (c *Client) RenewMany(ctx context.Context, leases []Renewal) (results []RenewResult, sent time.Time, err error) {
	req := call.Post("/v1/renew")
	var r wire.RenewedMany
	answer, err := c.post(ctx, fmt.Sprintf("renew %d leases", len(leases)), &req, wire.RenewManyRequest{Leases: leases}, &r)
	if err != nil {
		return nil, time.Time{}, err
	}
	return r.Results, answer.Sent.Mono, nil
}

// Cancel undoes the acquire that has this idempotency key: it gives up the place in the queue, or the lease.
// The key is the one from [WithIdempotencyKey], or from an [OutcomeError]. If the acquire has not reached the
// cluster yet, it will fail with [ErrCancelled].
//
// cancelled is false if there was nothing to give up. Afterwards, use neither the key nor its lease.
// If ctx has already ended, Cancel still makes one attempt of up to a second.
func (c *Client) Cancel(ctx context.Context, name, key string) (cancelled bool, err error) {
	req := call.Post(call.LeasePath(name) + "/cancel")
	req.Cleanup = true // allows the one attempt after ctx has ended
	var r wire.Cancelled
	_, err = c.post(WithIdempotencyKey(ctx, key), "cancel "+name, &req, wire.CancelRequest{}, &r)
	return r.Cancelled, err
}

// Release releases a lease by its name and token. released is false if the token no longer held the lease,
// which is not an error. For a [Lease], use [Lease.Release].
// If ctx has already ended, Release still makes one attempt of up to a second.
func (c *Client) Release(ctx context.Context, name string, token uint64) (released bool, err error) {
	// Short names the operation and its lease. Cleanup allows the one attempt after ctx has ended.
	req := call.Request{Short: call.Short{Op: wire.StreamOpRelease, Name: name}, Cleanup: true}
	var r wire.Released
	_, err = c.post(ctx, "release "+name, &req, wire.ReleaseRequest{Token: token}, &r)
	return r.Released, err
}

// GetLease returns who holds a lease, and who waits for it. The read is linearizable: it sees every change that
// had completed when it began. It returns [ErrNotFound] unless the lease is held, or has ended recently.
func (c *Client) GetLease(ctx context.Context, name string) (*LeaseStatus, error) {
	req := call.Request{Short: call.Short{Op: wire.StreamOpGetLease, Name: name}, ReadOnly: true}
	return get[LeaseStatus](ctx, c, "get lease "+name, req)
}

// A Page selects a part of a list of keys or leases.
type Page struct {
	Prefix string // only names that begin with this
	After  string // the "next" value of the previous page; empty for the first page
	Limit  int    // the most entries to return; 0 means 100
}

func (p Page) query() url.Values {
	v := make(url.Values)
	if p.Prefix != "" {
		v.Set("prefix", p.Prefix)
	}
	if p.After != "" {
		v.Set("after", p.After)
	}
	if p.Limit != 0 {
		v.Set("limit", strconv.Itoa(p.Limit))
	}
	return v
}

// ListLeases returns one page of the leases that are held or have ended recently, sorted by name.
func (c *Client) ListLeases(ctx context.Context, p Page) (*LeaseList, error) {
	return get[LeaseList](ctx, c, "list leases", call.Get("/v1/leases", p.query()))
}

// milliseconds converts d to milliseconds, rounding up. Rounding down would turn a TTL below one millisecond into 0,
// which asks for the default TTL, and would so hide the mistake from the cluster.
func milliseconds(d time.Duration) uint64 {
	if d <= 0 {
		return 0
	}
	return uint64((d + time.Millisecond - 1) / time.Millisecond)
}

func duration(ms uint64) time.Duration { return time.Duration(ms) * time.Millisecond }
