package forward

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
)

// A former leader still gets all renewals, but has few connections to its successor. If the renewals queued
// for TLS handshakes, all would be overdue before they are answered. So it refuses the excess at once.
// The refusal names the leader, to which the clients keep a connection of their own.
// Other followers refuse nothing, so a client without that connection needs no handshake.

const (
	// maxBacklog is how many renewals may wait for a connection to a new leader.
	maxBacklog = 16
	// newLeaderFor is how long a successor counts as new. By then the connections to it have caught up with the demand.
	newLeaderFor = 5 * time.Second
)

// A backlog counts the renewals that wait for a connection to a new leader. The zero value is empty.
type backlog struct{ waiting atomic.Int32 }

// join counts a renewal until leave is called, which may happen more than once.
func (b *backlog) join() (leave func(), err error) {
	if b.waiting.Add(1) > maxBacklog {
		b.waiting.Add(-1)
		return nil, problem.New(wire.CodeNoLeader, "this node is still connecting to the new leader: try again, or ask the leader itself")
	}
	return sync.OnceFunc(func() { b.waiting.Add(-1) }), nil
}

// joinBacklog admits any request but a renewal that finds the backlog full, and whose client can do without it.
func (f *Forwarder) joinBacklog(q *Request, to peers.Route) (leave func(), err error) {
	if !q.Renews || !q.followsLeader() || !strings.HasPrefix(to.URL, "https:") || !f.monitor.HasLed(newLeaderFor) {
		return func() {}, nil
	}
	return f.backlog.join()
}

// followsLeader reports whether the client is one that retries at the leader. A plain HTTP holder may not retry at all.
func (q *Request) followsLeader() bool {
	return q.Direct && (CanWait(q.Header) || connection.HasPolled(q.Context()))
}
