package call

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"fencepost/client/internal/credentials"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/client/internal/stream"
	"fencepost/httpapi/wire"
)

// This file sends attempts on a stream, and opens that stream when the client is busy. A stream is only an
// optimization: whenever it is missing or can't take an operation, the attempt is sent as a plain request.
//
// node.Stream holds the stream to one node, if there is one.

// retryGrace is how long cancelLateGrant waits, so that an application that has abandoned an acquire can still retry
// it. A node allows such a delay for a plain request, too.
const retryGrace = 2 * time.Second

var errClosed = errors.New("client is closed")

// sendOnStream makes an attempt on the stream to node. If usedStream is false, the attempt has had no effect, and the
// caller must send it as a plain request.
func (c *call) sendOnStream(ctx context.Context, node *endpoints.Endpoint) (r result, usedStream bool) {
	sent := c.Now()
	conn := c.streamTo(ctx, node)
	if conn == nil {
		return result{}, false
	}
	if c.req.ReadOnly && node.Stream.SkipRead() { // a recent value was too large for the stream
		return result{}, false
	}
	var onLateSuccess func() // called if the operation succeeds after conn.Do has stopped waiting for it
	if c.req.isAcquire() {
		caller := c.Caller
		name := c.req.Short.Name
		key := c.key
		onLateSuccess = func() { caller.cancelLateGrant(name, key) }
	}
	line := c.req.line(c.key)
	began := time.Now()
	answer, err := conn.Do(ctx, &line, onLateSuccess)
	if errors.Is(err, context.DeadlineExceeded) {
		c.unanswered.add(node, began)
	}

	switch {
	case errors.Is(err, stream.ErrNotTaken): // the node has definitely not processed the operation
		return result{}, false
	case err != nil:
		return c.judgeStreamFailure(node, err), true
	case answer.Problem == nil: // a success
		document, err := decode(answer.Result, c.req.document)
		if err != nil {
			return c.judgeStreamFailure(node, fmt.Errorf("answer is not the API's: %w", err)), true
		}
		c.Nodes.MarkAnswered(node, endpoints.NoHint)
		// conn.Header is from the response that opened the stream.
		cluster := conn.Header.Get(wire.HeaderCluster)
		return result{answer: Answer{document: document, Index: answer.Index, Sent: sent, URL: node.URL, Cluster: cluster}}, true
	// The node no longer leads, so stop using its stream. It may still forward a plain request to the new leader.
	case answer.Problem.Code == wire.CodeNoLeader:
		conn.Retire() // it takes no new operations, and closes when the pending ones are answered
		return result{}, false
	case answer.Problem.Code == wire.CodeTooLarge && c.req.ReadOnly: // a plain request can carry the value
		node.Stream.ReadTooLarge()
		return result{}, false
	}
	refusal := &Refusal{
		Problem: *answer.Problem,
		Node:    conn.Header.Get(wire.HeaderNode),
		Leader:  conn.Header.Get(wire.HeaderLeader),
		Index:   answer.Index,
	}
	// Give no hint at the leader: only a leader accepts a stream, so the header names this same node.
	return c.judgeRefusal(node, &c.req, refusal, endpoints.NoHint), true
}

// judgeStreamFailure judges an attempt on a stream that got no usable answer. The verdict is always Unknown: the
// attempt may have been applied.
func (c *Caller) judgeStreamFailure(node *endpoints.Endpoint, err error) result {
	switch {
	case errors.Is(err, context.Canceled): // the application cancelled the call, so the node is not to blame
	// The attempt timed out, or the application's deadline passed. Even the latter counts against the node. Otherwise
	// calls with short deadlines would never leave an unresponsive node.
	case errors.Is(err, context.DeadlineExceeded):
		c.Nodes.MarkSilent(node)
		c.Nodes.CloseSuspects(node, c.Config.AttemptTimeout) // close idle connections that a NAT may have dropped
	default:
		c.Nodes.MarkFailed(node, endpoints.NoHint)
	}
	return failed(retry.Unknown, requestSent, fmt.Errorf("%s: %w", node.URL, err))
}

// streamTo returns the stream to node, or nil if there is none. In that case, if the client is busy enough, it starts
// to open a stream in the background, for later calls.
func (c *Caller) streamTo(ctx context.Context, node *endpoints.Endpoint) *stream.Conn {
	conn := node.Stream.Conn(ctx, c.Credentials)
	if conn != nil {
		return conn
	}
	shouldOpen := node.Stream.ClaimUpgrade()
	if shouldOpen {
		c.Tasks.Start(func() { c.runStream(node) })
	}
	return nil
}

// runStream opens a stream to node, and serves it until it is closed.
//
// Closing the client ends the stream in two steps. First Tasks.Context is cancelled, and the stream stops taking
// operations (Retire). When the time for clean-ups is over, Tasks.CleanupContext is cancelled, and the stream is closed
// by force.
func (c *Caller) runStream(node *endpoints.Endpoint) {
	conn, openedWith := c.upgrade(node)
	node.Stream.Opened(conn, openedWith)
	if conn == nil {
		return
	}
	stopRetire := context.AfterFunc(c.Tasks.Context(), conn.Retire)
	defer stopRetire()
	stopClose := context.AfterFunc(c.Tasks.CleanupContext(), func() { conn.Close(errClosed) })
	defer stopClose()
	conn.Run()
}

// upgrade opens a stream to node, and returns it with the credentials that were used. It returns a nil stream if that
// fails. The error is dropped, because plain requests can do the same work.
func (c *Caller) upgrade(node *endpoints.Endpoint) (*stream.Conn, credentials.Credentials) {
	ctx, cancel := context.WithTimeout(c.Tasks.Context(), c.Config.AttemptTimeout)
	defer cancel()
	current := c.Credentials.Current(ctx)
	req, err := node.HTTP.NewRequest(ctx, http.MethodGet, node.URL+wire.StreamPath, nil)
	if err != nil {
		return nil, current
	}
	sent := time.Now()
	conn, err := stream.Upgrade(node.HTTP, req, c.Config.AttemptTimeout)
	if err != nil {
		return nil, current
	}
	// The response reports the cluster clock, which Keys needs to give idempotency keys an expiry.
	clockMS, _ := strconv.ParseUint(conn.Header.Get(wire.HeaderClock), 10, 64)
	c.Keys.SetClock(clockMS, sent)
	return conn, current
}

// cancelLateGrant cancels, in the background, an acquire that was granted on a stream after its caller had stopped
// waiting. For a plain request, the node does that itself when the connection closes, but a stream stays open. name is
// the lease's name, and key the acquire's idempotency key.
//
// The cluster counts how often it has received an acquire, and "attempt":1 makes the cancel apply only if that count is
// still 1. The attempt on the stream was counted, since it was granted. So if the application has retried with the same
// idempotency key since, the count is higher, and the retry keeps the lease.
func (c *Caller) cancelLateGrant(name, key string) {
	c.Tasks.Continue(func() { // runs even while the client is closing
		select {
		case <-time.After(retryGrace):
		case <-c.Tasks.Context().Done():
		}
		ctx, cancel := context.WithTimeout(c.Tasks.CleanupContext(), CleanupTimeout)
		defer cancel()
		req := Post(LeasePath(name) + "/cancel")
		req.Key = key
		req.Body = []byte(`{"attempt":1}`)
		_, err := c.Do(ctx, &req, new(wire.Cancelled))
		if err != nil {
			c.Log.Warn("could not cancel the abandoned acquire, so the lease ends by its TTL", "lease", name, "error", err)
		}
	})
}
