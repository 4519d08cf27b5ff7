package call

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/client/internal/transport"
	"fencepost/httpapi/wire"
)

// An attempt is one HTTP request to one node.
type attempt struct {
	node    *endpoints.Endpoint
	req     *Request
	key     string
	body    []byte
	timeout time.Duration

	probeTimeout time.Duration // if set, the node is probed while the request is open
	partOfWait   bool          // the wait goes on after the timeout

	// connections counts those that the request was given. Go's transport resends a request that has an
	// Idempotency-Key when a reused connection breaks. An answer then speaks only for the last copy.
	connections atomic.Int32
}

func (c *call) newAttempt(node *endpoints.Endpoint) *attempt {
	return &attempt{node: node, req: &c.req, key: c.key, body: c.req.Body, timeout: c.req.Stretch.Of(c.Config.AttemptTimeout)}
}

// trace returns a context that counts the attempt's connections.
func (a *attempt) trace(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { a.connections.Add(1) }})
}

// wasSent reports whether the request may have left this process.
func (c *Caller) wasSent(a *attempt) bool {
	return c.Config.CustomTransport || a.connections.Load() > 0
}

// Once makes a single plain attempt at a node, without an idempotency key, and decodes the answer into document.
func (c *Caller) Once(ctx context.Context, node *endpoints.Endpoint, req *Request, timeout time.Duration, document any) (Answer, error) {
	r := c.sendPlain(ctx, &attempt{node: node, req: req, body: req.Body, timeout: timeout})
	if r.Err != nil {
		return Answer{}, r.Err
	}
	if err := json.Unmarshal(r.answer.Body, document); err != nil {
		return Answer{}, fmt.Errorf("answer is not the API's: %w", err)
	}
	return r.answer, nil
}

// sendPlain sends a request, and reads its whole response.
func (c *Caller) sendPlain(ctx context.Context, a *attempt) result {
	bounded, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	method, path := a.req.route()
	req, err := a.node.HTTP.NewRequest(a.trace(bounded), method, a.node.URL+path, bytes.NewReader(a.body))
	if err != nil {
		return failed(retry.Rejected, false, err)
	}
	a.req.setHeaders(req)
	if a.key != "" {
		req.Header.Set(wire.HeaderIdempotencyKey, a.key)
	}
	if a.probeTimeout > 0 {
		stop := c.probe(bounded, a.node, a.probeTimeout, minProbeTimeout, cancel)
		defer stop()
	}

	sent := c.Now()
	resp, body, err := a.node.HTTP.Exchange(req)
	if err != nil {
		return c.noResponse(ctx, a, bounded.Err(), err)
	}
	if resp.StatusCode != http.StatusOK {
		refusal := readRefusal(a.node, resp, body)
		r := c.judge(a.node, a.req, refusal, refusal.Leader)
		if r.Verdict != retry.Refused && a.connections.Load() > 1 {
			r.Verdict = retry.Unknown
		}
		return r
	}
	c.Nodes.MarkAnswered(a.node, resp.Header.Get(wire.HeaderLeader))
	return result{answer: Answer{Body: body, Index: Index(resp), Sent: sent, URL: a.node.URL}}
}

// noResponse judges an attempt that has ended with err. ctx is that of the call, and interruption is
// the error of the attempt's own context.
func (c *Caller) noResponse(ctx context.Context, a *attempt, interruption, err error) result {
	sent := c.wasSent(a)
	if a.partOfWait && sent && ctx.Err() == nil && errors.Is(interruption, context.DeadlineExceeded) {
		r := failed(retry.Unknown, true, err)
		r.Next = retry.AtOnce
		return r
	}
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		// That is not the node's fault. A deadline may be, and short ones must not keep the client at a silent node.
	case !sent || interruption != nil:
		c.Nodes.MarkSilent(a.node)
	default:
		c.Nodes.MarkFailed(a.node, "")
	}
	if !sent || a.connections.Load() == 1 && transport.CertificateRefused(err) {
		return failed(retry.Unavailable, sent, err)
	}
	return failed(retry.Unknown, true, err)
}

// Overdue returns the error of an attempt that a node has not answered in time.
func Overdue(node *endpoints.Endpoint, timeout time.Duration) error {
	return fmt.Errorf("no answer from %s within %s: %w", node.URL, timeout.Round(time.Millisecond), context.DeadlineExceeded)
}
