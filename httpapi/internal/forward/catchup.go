package forward

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
)

// Some reads, such as backups and history queries, are answered from this node's own data instead of being forwarded.
// This file lets such a read first wait until this node has caught up with the leader.

// catchUpPoll is how often CatchUp checks this node's applied index.
const catchUpPoll = 2 * time.Millisecond

// catchUpTimeout returns how long a request may take to get the leader's index, and to wait until this node reaches it:
// the usual timeout of a call to another node, plus a second.
func (f *Forwarder) catchUpTimeout() time.Duration { return f.monitor.Client().Timeout() + time.Second }

// CatchUp waits until this node has applied every change that was acknowledged before the request arrived. It refreshes
// req.Status, the request's copy of this node's status. If this node stays behind, it returns cluster.ErrCatchingUp.
func (f *Forwarder) CatchUp(req *Request) error {
	ctx, cancel := context.WithTimeout(req.Context(), f.catchUpTimeout())
	defer cancel()
	index, err := f.readIndex(ctx, req)
	for poll := time.Tick(catchUpPoll); err == nil; {
		req.Status = f.node.Status()
		if req.Status.Index >= index {
			return nil
		}
		select {
		case <-poll:
		case <-ctx.Done():
			err = cluster.ErrCatchingUp
		}
	}
	return err
}

// readIndex returns the log index of a linearizable read at the leader. If the first hop fails, it tries one other.
func (f *Forwarder) readIndex(ctx context.Context, req *Request) (uint64, error) {
	switch {
	case req.Status.IsLeader:
		const stale = false
		info, err := f.node.Read(ctx, stale, func(*fsm.State) {})
		return info.Index, err
	case req.Status.LeaderURL == "":
		return 0, cluster.ErrNoLeader
	}
	next := f.route(req.Status)
	index, err := f.askIndex(ctx, req, next)
	if err != nil && ctx.Err() == nil {
		if other := f.otherHop(req, next); other.URL != "" {
			return f.askIndex(ctx, req, other)
		}
	}
	return index, err
}

// askIndex asks the leader for the index of a linearizable read, through the given hop. It sends a HEAD request for a
// lease that need not exist (ReadIndexPath). So the answer may be 200 or 404, and both have the index in a header.
func (f *Forwarder) askIndex(ctx context.Context, req *Request, to peers.Route) (uint64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer f.inFlight.add(to.URL, cancel)() // until askIndex returns, a change of leader cancels the request
	out, err := http.NewRequestWithContext(ctx, http.MethodHead, strings.TrimSuffix(to.URL, "/")+peers.ReadIndexPath, nil)
	if err != nil {
		return 0, err
	}
	to.Mark(out.Header, req.Status.Name)
	out.Header.Set(wire.HeaderRequestID, req.ID)
	if f.access != nil { // the cluster has permissions
		SignNode(f.access, out) // sign as this node, because the caller may lack the permission to read
	}
	resp, err := f.transport.RoundTrip(out)
	if err != nil {
		f.log.Debug("asking the leader for its index failed", "request_id", req.ID, "error", err)
		return 0, cluster.ErrNoLeader
	}
	defer resp.Body.Close()
	index, err := strconv.ParseUint(resp.Header.Get(wire.HeaderIndex), 10, 64)
	wasRead := resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNotFound
	if err != nil || OfOtherCluster(resp.Header, req.Status.ClusterID) || !wasRead {
		f.log.Debug("asking the leader for its index failed", "request_id", req.ID, "status", resp.StatusCode)
		return 0, cluster.ErrNoLeader
	}
	return index, nil
}
