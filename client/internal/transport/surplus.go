package transport

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// fewConnections is what a holder needs for its streams, renewals and probes.
	fewConnections    = 6
	closeSurplusEvery = time.Second
)

// CloseSurplus frees file descriptors for waiters, at most once a second. It closes the idle connections
// of each Waiting, and those of the pools if they have more than a few together. A stream's connection is never idle.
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
	open     atomic.Int64 // connections, idle or not
	requests atomic.Int64 // in Exchange

	mu        sync.Mutex // guards lastTurn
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

// count returns a connection that counts as open until it is closed.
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
