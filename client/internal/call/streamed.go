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

// retryGrace is how long an application that has given up on an acquire may retry it, as with a plain request.
const retryGrace = 2 * time.Second

var errClosed = errors.New("client is closed")

// sendOnStream makes an attempt on the stream to a node. taken is false if nothing has happened, and the
// attempt is to be a plain request.
func (c *call) sendOnStream(ctx context.Context, node *endpoints.Endpoint) (r result, taken bool) {
	sent := c.Now()
	conn := c.streamTo(ctx, node)
	if conn == nil || c.req.ReadOnly && node.Stream.SkipRead() {
		return result{}, false
	}
	var onLateSuccess func()
	if c.req.isAcquire() {
		caller := c.Caller
		name := c.req.Short.Name
		key := c.key
		onLateSuccess = func() { caller.cancelLateGrant(name, key) }
	}
	line := c.req.line(c.key)
	answer, err := conn.Do(ctx, &line, onLateSuccess)

	switch {
	case errors.Is(err, stream.ErrNotTaken):
		return result{}, false
	case err != nil:
		return c.noAnswerOnStream(node, err), true
	case answer.Problem == nil:
		document, err := decode(answer.Result, c.req.document)
		if err != nil {
			return c.noAnswerOnStream(node, fmt.Errorf("answer is not the API's: %w", err)), true
		}
		c.Nodes.MarkAnswered(node, "")
		cluster := conn.Header.Get(wire.HeaderCluster)
		return result{answer: Answer{document: document, Index: answer.Index, Sent: sent, URL: node.URL, Cluster: cluster}}, true
	case answer.Problem.Code == wire.CodeNoLeader: // the node may still forward a plain request
		conn.Retire()
		return result{}, false
	case answer.Problem.Code == wire.CodeTooLarge && c.req.ReadOnly:
		node.Stream.ReadTooLarge()
		return result{}, false
	}
	refusal := &Refusal{
		Problem: *answer.Problem,
		Node:    conn.Header.Get(wire.HeaderNode),
		Leader:  conn.Header.Get(wire.HeaderLeader),
		Index:   answer.Index,
	}
	// Only a leader takes a stream, so the header names no other node to go to.
	return c.judge(node, &c.req, refusal, ""), true
}

func (c *Caller) noAnswerOnStream(node *endpoints.Endpoint, err error) result {
	switch {
	case errors.Is(err, context.Canceled):
	case errors.Is(err, context.DeadlineExceeded): // also the application's: short ones must not keep the client at a silent node
		c.Nodes.MarkSilent(node)
		c.Nodes.CloseSuspects(node, c.Config.AttemptTimeout)
	default:
		c.Nodes.MarkFailed(node, "")
	}
	return failed(retry.Unknown, true, fmt.Errorf("%s: %w", node.URL, err))
}

// streamTo returns the stream to a node, or nil if there is none yet. A busy client opens one in the background.
func (c *Caller) streamTo(ctx context.Context, node *endpoints.Endpoint) *stream.Conn {
	conn := node.Stream.Conn(ctx, c.Credentials)
	if conn != nil {
		return conn
	}
	upgrade := node.Stream.ClaimUpgrade()
	if upgrade {
		c.Tasks.Start(func() { c.runStream(node) })
	}
	return nil
}

// runStream opens a stream, and serves it until it ends.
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

// upgrade returns nil if it gets no stream. The reason does not matter, since plain requests do the same work.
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
	clockMS, _ := strconv.ParseUint(conn.Header.Get(wire.HeaderClock), 10, 64)
	c.Keys.SetClock(clockMS, sent)
	return conn, current
}

// cancelLateGrant cancels a lease that was granted on a stream when nobody waited for it any more. A node does
// that by itself for a plain request, whose connection closes. The grant shows that this attempt is in the log.
// So a retry under the same key is a later attempt, which the cancel spares.
func (c *Caller) cancelLateGrant(name, key string) {
	c.Tasks.Continue(func() {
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
