package httpapi

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

const (
	// catchUpBound is how long a request waits for this node to catch up with the leader.
	catchUpBound = 3 * time.Second
	catchUpPoll  = 2 * time.Millisecond
	// readIndexPath is a linearizable read that leaders of every version answer. Only its
	// Fencepost-Index counts, so the lease need not exist.
	readIndexPath = "/v1/leases/read-index"
)

// catchUp waits until this node has applied everything that was acknowledged before the request
// came in, and refreshes x.status. Otherwise it answers 503 and returns false.
func (x *exchange) catchUp() bool {
	ctx, cancel := context.WithTimeout(x.r.Context(), catchUpBound)
	defer cancel()
	index, err := x.readIndex(ctx)
	poll := time.NewTicker(catchUpPoll)
	defer poll.Stop()
	for err == nil {
		if x.status = x.h.node.Status(); x.status.Index >= index {
			x.setIndex(x.status.Index)
			return true
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			err = cluster.ErrCatchingUp
		}
	}
	x.failed(err, false)
	return false
}

// readIndex returns the index of a linearizable read at the leader.
func (x *exchange) readIndex(ctx context.Context) (uint64, error) {
	switch {
	case x.status.IsLeader:
		info, err := x.h.node.Read(ctx, false, func(*fsm.State) {})
		return info.Index, err
	case x.status.LeaderURL == "":
		return 0, cluster.ErrNoLeader
	}
	next := x.h.detours.next(x.status)
	index, err := x.askIndex(ctx, next)
	if err != nil && ctx.Err() == nil {
		if other := x.otherHop(next); other.url != "" {
			return x.askIndex(ctx, other)
		}
	}
	return index, err
}

func (x *exchange) askIndex(ctx context.Context, to hop) (uint64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer x.h.underway.add(to.url, cancel)()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, strings.TrimSuffix(to.url, "/")+readIndexPath, nil)
	if err != nil {
		return 0, err
	}
	to.mark(req.Header, x.status.Name)
	req.Header.Set(wire.HeaderRequestID, x.id)
	if x.h.access != nil {
		SignNode(x.h.access, req) // as the node: the caller need not be allowed to read
	}
	resp, err := x.h.nodes.Transport.RoundTrip(req)
	if err != nil {
		x.h.log.Debug("asking the leader for its index failed", "request_id", x.id, "error", err)
		return 0, cluster.ErrNoLeader
	}
	defer resp.Body.Close()
	index, err := strconv.ParseUint(resp.Header.Get(wire.HeaderIndex), 10, 64)
	if err != nil || resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusNotFound {
		x.h.log.Debug("asking the leader for its index failed", "request_id", x.id, "status", resp.StatusCode)
		return 0, cluster.ErrNoLeader
	}
	return index, nil
}
