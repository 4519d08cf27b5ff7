package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// A client that makes busyCalls short calls at a node within a second opens a stream to it.
	busyCalls = 5
	// After a refusal, as by a follower, an old node or a proxy, it tries less and less often, down to this.
	maxUpgradePause = time.Minute
	// retryGrace is how long a caller that has given up on an acquire may retry it, as with a plain request.
	retryGrace = 2 * time.Second
	// plainReads is how many reads are plain requests after one that was too large for the stream.
	plainReads = 64
)

// upgrade is the stream to one endpoint, and when to open one.
type upgrade struct {
	open      atomic.Pointer[pipeline] // nil: none
	skipReads atomic.Int64

	mu      sync.Mutex // guards what follows
	since   time.Time
	calls   int // since then
	opening bool
	retry   schedule
}

// due notes a call that found no stream, and says whether to open one now.
func (u *upgrade) due(now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if now.Sub(u.since) > time.Second {
		u.since, u.calls = now, 0
	}
	if u.calls++; u.calls < busyCalls || u.opening || !u.retry.due(now, maxUpgradePause) {
		return false
	}
	u.opening = true
	return true
}

// opened ends an attempt to open a stream; nil: it has failed.
func (u *upgrade) opened(p *pipeline) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.opening = false; p != nil {
		u.retry.pause = 0
		u.open.Store(p)
	}
}

// retire lets the stream end, if there is one.
func (u *upgrade) retire() {
	if p := u.open.Swap(nil); p != nil {
		p.retire()
	}
}

// pipelineTo is the stream to a node; nil: there is none yet. It is opened in the background.
func (c *Client) pipelineTo(ctx context.Context, n *endpoint, now time.Time) *pipeline {
	if p := n.upgrade.open.Load(); p != nil && p.usable() {
		if p.shown == c.credentials(ctx) {
			return p
		}
		p.retire()
	}
	if n.upgrade.due(now) {
		c.keep.start(func() {
			p := c.openPipeline(n)
			if n.upgrade.opened(p); p != nil {
				defer context.AfterFunc(c.keep.life, p.retire)()
				defer context.AfterFunc(c.life, func() { p.end(ErrClosed) })()
				p.run()
			}
		})
	}
	return nil
}

func (c *Client) openPipeline(n *endpoint) *pipeline {
	ctx, cancel := context.WithTimeout(c.keep.life, c.attempt)
	defer cancel()
	shown := c.credentials(ctx)
	req, err := c.request(ctx, http.MethodGet, n.base+wire.StreamPath, nil)
	if err != nil {
		return nil
	}
	req.Header["Connection"], req.Header["Upgrade"] = []string{"Upgrade"}, []string{wire.StreamProtocol}
	asked := time.Now()
	resp, err := cmp.Or(n.http, c.http).Transport.RoundTrip(req)
	if err != nil {
		return nil
	}
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode != http.StatusSwitchingProtocols {
		_, _ = io.CopyN(io.Discard, resp.Body, 4<<10) // so that the connection can be used again
	}
	if !ok || resp.StatusCode != http.StatusSwitchingProtocols || resp.Header.Get("Upgrade") != wire.StreamProtocol {
		resp.Body.Close()
		return nil
	}
	if ms, _ := strconv.ParseUint(resp.Header.Get(wire.HeaderClock), 10, 64); ms > 0 {
		c.clock.Store(&clusterClock{ms, asked})
	}
	p := newPipeline(conn, c.attempt, resp.Header)
	p.shown = shown
	return p
}

// tryStream is Client.try on the stream to a node. taken is false if nothing has happened, and the
// attempt is to be a plain request.
func (c *Client) tryStream(ctx context.Context, n *endpoint, q *call, key string) (t tried, taken bool) {
	if own, _ := ctx.Value(keyInContext{}).(string); own != "" && q.op == wire.StreamOpAcquire {
		return t, false // what becomes of it is left to the caller, so it can't be abandoned
	}
	start, now := c.clocks(), time.Now()
	p := c.pipelineTo(ctx, n, now)
	if p == nil || q.read && n.upgrade.skipReads.Load() > 0 && n.upgrade.skipReads.Add(-1) >= 0 {
		return t, false
	}
	request := q.streamRequest(key)
	var late func()
	if q.op == wire.StreamOpAcquire {
		late = func() { c.abandon(q.name, key) }
	}
	op := p.send(&request, now, late)
	if op == nil {
		return t, false
	}
	select {
	case <-op.done:
	case <-ctx.Done():
		if !p.giveUp(request.ID) {
			<-op.done
			break
		}
		if errors.Is(ctx.Err(), context.DeadlineExceeded) { // a short deadline must not keep the client at a silent node
			c.left(n, true)
		}
		return tried{nil, maybe, true, ctx.Err()}, true
	}
	switch refusal := op.answer.Problem; {
	case errors.Is(op.err, errNotTaken):
		return t, false
	case op.err != nil:
		c.left(n, errors.Is(op.err, errNoAnswer))
		return tried{nil, maybe, true, fmt.Errorf("%s: %w", n.base, op.err)}, true
	case refusal == nil:
		c.nodes.answered(n, "")
		return tried{&answer{index: op.answer.Index, body: op.answer.Result, sent: start, base: n.base}, answered, true, nil}, true
	case refusal.Code == wire.CodeNoLeader: // it may forward a plain request
		p.retire()
		return t, false
	case refusal.Code == wire.CodeTooLarge && q.read:
		n.upgrade.skipReads.Store(plainReads)
		return t, false
	}
	e := &Error{Status: op.answer.Problem.Status, Leader: p.leader, Node: p.node, index: op.answer.Index}
	e.fill(op.answer.Problem)
	if q.judge(e) == refused {
		c.nodes.answered(n, "")
	} else {
		c.nodes.failed(n, false, p.leader)
	}
	return tried{nil, judge(e), true, e}, true
}

// abandon cancels a lease that was granted on a stream when nobody waited for it any more. A node does that
// by itself for a plain request, whose connection closes. The grant shows that this attempt is in the log,
// so a retry under the same key is a later one, and keeps the lease (P7).
func (c *Client) abandon(name, key string) {
	giveBack := func() {
		select {
		case <-time.After(retryGrace):
		case <-c.keep.life.Done():
		}
		ctx, cancel := context.WithTimeout(c.life, releaseBound)
		defer cancel()
		if _, err := c.cancel(ctx, name, key, wire.CancelRequest{Attempt: 1}); err != nil {
			c.logger().Warn("could not cancel the abandoned acquire, so the lease ends by its TTL", "lease", name, "error", err)
		}
	}
	if !c.keep.start(giveBack) {
		c.errand.Go(giveBack) // Close still waits for the stream
	}
}
