package client

import (
	"context"
	"time"

	"fencepost/client/internal/call"
)

type keyInContext struct{}

// WithIdempotencyKey returns a context that gives a change your own idempotency key, in place of a
// random one. A key has 1 to 128 visible ASCII characters. Use the context for one change only.
//
// If you repeat the call with the same key and arguments within ten minutes, the cluster applies it only once,
// and returns the first result. If another process may repeat an acquire, give that a [Holder], because the
// default label differs between processes.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, keyInContext{}, key)
}

// ownKey returns the key from WithIdempotencyKey, or "".
func ownKey(ctx context.Context) string {
	key, _ := ctx.Value(keyInContext{}).(string)
	return key
}

// do makes a call, and decodes its answer into document. what names the call in errors: "acquire jobs/nightly".
func (c *Client) do(ctx context.Context, what string, req *call.Request, document any) (call.Answer, error) {
	if !req.ReadOnly {
		req.Key = ownKey(ctx)
	}
	began := time.Now()
	answer, err := c.caller.Do(ctx, req, document)
	err = callError(what, err)
	if failure, ok := err.(*OutcomeError); ok {
		failure.endedBy = context.Cause(ctx)
		failure.underLead = endedWithLead(ctx)
		if cutsShort(ctx, began, req.Wait) {
			failure.waitEnd = ctx.Err()
		}
	}
	return answer, err
}

// cutsShort reports whether an end of ctx at this moment comes before the end of a wait.
// A deadline counts by when it was due, since the call may notice it late.
func cutsShort(ctx context.Context, began time.Time, wait time.Duration) bool {
	waited := time.Since(began)
	if deadline, ok := ctx.Deadline(); ok {
		waited = min(waited, deadline.Sub(began))
	}
	return wait > 0 && waited <= wait
}

// post is do for a request with a JSON body.
func (c *Client) post(ctx context.Context, what string, req *call.Request, body, document any) (call.Answer, error) {
	var err error
	req.Body, err = call.Encode(body)
	if err != nil {
		return call.Answer{}, callError(what, err)
	}
	return c.do(ctx, what, req, document)
}

// get makes a read, and returns its document.
func get[T any](ctx context.Context, c *Client, what string, req call.Request) (*T, error) {
	document := new(T)
	_, err := c.do(ctx, what, &req, document)
	if err != nil {
		return nil, err
	}
	return document, nil
}
