package transport

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// This file counts the connections of a pool, and closes surplus idle ones when the process runs out of file
// descriptors.

const (
	// fewConnections is how many connections a lease holder needs for its streams, renewals and health checks of nodes.
	fewConnections    = 6
	closeSurplusEvery = time.Second
)

// CloseSurplus frees file descriptors for waiting requests. Each pool has two sets of connections: those for ordinary
// requests such as renewals (p.client), and those for long requests such as waits and watches (p.Waiting).
//
// CloseSurplus always closes the idle connections for long requests. It closes the idle ordinary ones only if all pools
// together have more than fewConnections of that kind open. It acts on each pool at most once a second. It never closes
// a stream, whose connection does not count as idle.
func CloseSurplus(pools []*Pool) {
	var open int64
	for _, p := range pools {
		open += p.usage.open.Load()
	}
	for _, p := range pools {
		if !p.usage.claimClose() {
			continue
		}
		p.Waiting.CloseIdle()
		if open > fewConnections {
			p.client.CloseIdleConnections()
		}
	}
}

// usage counts the connections and requests of a pool. It is safe for concurrent use.
type usage struct {
	open     atomic.Int64 // open connections, idle or not
	requests atomic.Int64 // requests in flight in Pool.Exchange, which sends all but streams, watches and backups

	mu        sync.Mutex // guards lastClose
	lastClose time.Time  // when CloseSurplus last acted on the pool
}

// claimClose reports whether CloseSurplus may act on the pool now, and if so records the time.
func (u *usage) claimClose() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.lastClose) < closeSurplusEvery {
		return false
	}
	u.lastClose = time.Now()
	return true
}

// count wraps conn, so that it counts in u.open until it is closed.
func (u *usage) count(conn net.Conn) net.Conn {
	u.open.Add(1)
	return &countedConn{Conn: conn, usage: u}
}

type countedConn struct {
	net.Conn
	usage  *usage
	closed atomic.Bool
}

func (c *countedConn) Close() error {
	if !c.closed.Swap(true) {
		c.usage.open.Add(-1)
	}
	return c.Conn.Close()
}
