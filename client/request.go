package client

import (
	"context"
	"time"

	"fencepost/client/internal/call"
)

// This file has the helpers through which the client's methods make their calls. A call is one use of a method, with
// all its attempts. The retries themselves are in package internal/call.

// idempotencyKeyInContext is the context key for the value of WithIdempotencyKey.
type idempotencyKeyInContext struct{}

// WithIdempotencyKey returns a context that gives a change your own idempotency key, in place of a
// random one. A key has 1 to 128 visible ASCII characters. Use the context for one change only.
//
// If you repeat the call with the same key and arguments within ten minutes, the cluster applies it only once,
// and returns the first result. If another process may repeat an acquire, give that a [Holder], because the
// default label differs between processes.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, idempotencyKeyInContext{}, key)
}

// withoutIdempotencyKey hides the application's idempotency key, which is for one call, from the client's other calls.
func withoutIdempotencyKey(ctx context.Context) context.Context { return WithIdempotencyKey(ctx, "") }

// appIdempotencyKey returns the idempotency key that was set with WithIdempotencyKey, or "" if there is none.
func appIdempotencyKey(ctx context.Context) string {
	key, _ := ctx.Value(idempotencyKeyInContext{}).(string)
	return key
}

// do makes a call, and decodes the answer's JSON body into document. what names the call in errors, such as
// "acquire jobs/nightly". If the call gets no answer, do adds the state of ctx to the *OutcomeError.
func (c *Client) do(ctx context.Context, what string, req *call.Request, document any) (call.Answer, error) {
	if !req.ReadOnly {
		req.Key = appIdempotencyKey(ctx) // if it is empty, the call creates a random one
	}
	began := time.Now()
	answer, err := c.caller.Do(ctx, req, document)
	err = callError(what, err)
	if failure, ok := err.(*OutcomeError); ok {
		failure.contextCause = context.Cause(ctx)
		failure.cancelledWithLead = endedWithLead(ctx)
		if cutsWaitShort(ctx, began, req.Wait) {
			failure.waitInterruption = ctx.Err() // nil unless ctx is done; the error's text then begins with it
		}
	}
	return answer, err
}

// cutsWaitShort reports whether an acquire that started at began has ended before its wait for the lease had passed.
// If the deadline of ctx has passed, it counts as the end, since the call may have noticed the deadline late.
func cutsWaitShort(ctx context.Context, began time.Time, wait time.Duration) bool {
	waited := time.Since(began)
	if deadline, ok := ctx.Deadline(); ok {
		waited = min(waited, deadline.Sub(began))
	}
	return wait > 0 && waited <= wait
}

// post encodes body as the request's JSON body, and makes the call with do.
func (c *Client) post(ctx context.Context, what string, req *call.Request, body, document any) (call.Answer, error) {
	var err error
	req.Body, err = call.Encode(body)
	if err != nil {
		return call.Answer{}, callError(what, err)
	}
	return c.do(ctx, what, req, document)
}

// get makes a read with do, and returns the decoded answer.
func get[T any](ctx context.Context, c *Client, what string, req call.Request) (*T, error) {
	document := new(T)
	_, err := c.do(ctx, what, &req, document)
	if err != nil {
		return nil, err
	}
	return document, nil
}
