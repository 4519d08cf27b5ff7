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

const catchUpPoll = 2 * time.Millisecond

// catchUpTimeout is how long a request waits for the leader's index, and for this node to reach it.
func (f *Forwarder) catchUpTimeout() time.Duration { return f.monitor.Client().Timeout() + time.Second }

// CatchUp waits until this node has applied everything that was acknowledged before the request
// came in, and renews q.Status.
func (f *Forwarder) CatchUp(q *Request) error {
	ctx, cancel := context.WithTimeout(q.Context(), f.catchUpTimeout())
	defer cancel()
	index, err := f.readIndex(ctx, q)
	for poll := time.Tick(catchUpPoll); err == nil; {
		if q.Status = f.node.Status(); q.Status.Index >= index {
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

// readIndex returns the index of a linearizable read at the leader.
func (f *Forwarder) readIndex(ctx context.Context, q *Request) (uint64, error) {
	switch {
	case q.Status.IsLeader:
		info, err := f.node.Read(ctx, false, func(*fsm.State) {})
		return info.Index, err
	case q.Status.LeaderURL == "":
		return 0, cluster.ErrNoLeader
	}
	next := f.route(q.Status)
	index, err := f.askIndex(ctx, q, next)
	if err != nil && ctx.Err() == nil {
		if other := f.otherHop(q, next); other.URL != "" {
			return f.askIndex(ctx, q, other)
		}
	}
	return index, err
}

func (f *Forwarder) askIndex(ctx context.Context, q *Request, to peers.Route) (uint64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer f.underway.add(to.URL, cancel)()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, strings.TrimSuffix(to.URL, "/")+peers.ReadIndexPath, nil)
	if err != nil {
		return 0, err
	}
	to.Mark(req.Header, q.Status.Name)
	req.Header.Set(wire.HeaderRequestID, q.ID)
	if f.access != nil {
		SignNode(f.access, req) // as the node: the caller need not be allowed to read
	}
	resp, err := f.transport.RoundTrip(req)
	if err != nil {
		f.log.Debug("asking the leader for its index failed", "request_id", q.ID, "error", err)
		return 0, cluster.ErrNoLeader
	}
	defer resp.Body.Close()
	index, err := strconv.ParseUint(resp.Header.Get(wire.HeaderIndex), 10, 64)
	if err != nil || OfOtherCluster(resp.Header, q.Status.ClusterID) || resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusNotFound {
		f.log.Debug("asking the leader for its index failed", "request_id", q.ID, "status", resp.StatusCode)
		return 0, cluster.ErrNoLeader
	}
	return index, nil
}
