package connection

import (
	"container/list"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"

	"fencepost/cluster/certs"
	"fencepost/cluster/datadir"
)

const (
	// reservedFiles is how many file descriptors clients' connections must leave free for the Raft log, the
	// connections to other nodes, and whatever else a node opens.
	reservedFiles = 256
	// maxConnections caps the limit if the system's limit on open files is unknown or higher.
	maxConnections = 1 << 20
)

// A Pool limits the open connections of a server, so that the process doesn't run out of file descriptors. When a new
// connection exceeds the limit, the Pool picks the client host with the most connections, and closes the one that has
// been idle longest. So idle or slow clients can't lock others out.
//
// A connection is idle while no handler runs for it, which includes the time in which its client is sending headers.
type Pool struct {
	limit int

	mu       sync.Mutex                 // guards what follows
	open     int                        // the number of open connections
	perHost  map[string]int             // the number of open connections of each client host
	idle     *list.List                 // the idle connections (net.Conn), longest idle first
	elements map[net.Conn]*list.Element // each open connection's element in idle, or nil while it serves a request
	hijacked map[net.Conn]bool          // the connections that a handler has taken over; net/http doesn't report their close
}

// NewPool returns a Pool that allows limit connections.
func NewPool(limit int) *Pool {
	return &Pool{limit: limit, perHost: map[string]int{}, hijacked: map[net.Conn]bool{}, idle: list.New(), elements: make(map[net.Conn]*list.Element)}
}

// SystemLimit returns how many connections fit into the process's limit on open files. It sets reservedFiles aside for
// other uses, or half of the limit if that is less.
func SystemLimit() int {
	files, known := datadir.MaxOpenFiles()
	if !known || files > maxConnections {
		return maxConnections
	}
	return max(int(files)-reservedFiles, int(files)/2)
}

// Changed tracks the opening and closing of connections, and closes one if there are too many. Use it as the ConnState
// of an http.Server.
func (c *Pool) Changed(conn net.Conn, state http.ConnState) {
	if state == http.StateActive || state == http.StateIdle {
		return // the method Serving tracks when a request begins and ends
	}
	var victim net.Conn
	host := certs.HostOf(conn.RemoteAddr().String())
	c.mu.Lock()
	switch state {
	case http.StateNew:
		c.elements[conn] = c.idle.PushBack(conn)
		c.perHost[host]++
		c.open++
		if c.open > c.limit {
			victim = c.victim()
		}
	case http.StateHijacked:
		c.hijacked[conn] = true // it stays counted until its handler returns
	case http.StateClosed:
		c.forget(conn)
	}
	c.mu.Unlock()
	if victim != nil {
		victim.Close() // the connection's own goroutine then calls Changed with StateClosed
	}
}

// forget removes a connection from the Pool. The caller holds the lock.
func (c *Pool) forget(conn net.Conn) {
	host := certs.HostOf(conn.RemoteAddr().String())
	c.open--
	c.perHost[host]--
	if c.perHost[host] == 0 {
		delete(c.perHost, host)
	}
	c.markBusy(conn) // only to take it off the idle list
	delete(c.elements, conn)
	delete(c.hijacked, conn)
}

// victim chooses the connection to close, from a host with the most connections: the one that has been idle longest,
// or any one if none is idle. A hijacked connection carries many requests, so it goes last. The caller holds the lock,
// and the Pool is not empty.
func (c *Pool) victim() (victim net.Conn) {
	most := slices.Max(slices.Collect(maps.Values(c.perHost)))
	for e := c.idle.Front(); e != nil; e = e.Next() {
		if conn := e.Value.(net.Conn); c.perHost[certs.HostOf(conn.RemoteAddr().String())] == most {
			return conn
		}
	}
	for conn := range c.elements { // all connections of those hosts are serving requests
		if c.perHost[certs.HostOf(conn.RemoteAddr().String())] != most {
			continue
		}
		victim = conn
		if !c.hijacked[conn] {
			break
		}
	}
	return victim
}

// markBusy takes a connection off the idle list, if it is on it. The caller holds the lock.
func (c *Pool) markBusy(conn net.Conn) {
	if e := c.elements[conn]; e != nil {
		c.idle.Remove(e)
		c.elements[conn] = nil
	}
}

// Serving marks a connection as serving a request until done is called, so that idle connections are closed before it.
func (c *Pool) Serving(conn net.Conn) (done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.markBusy(conn)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.hijacked[conn] { // net/http won't report its close, so stop counting it now
			c.forget(conn)
		} else if e, open := c.elements[conn]; open && e == nil { // still open, and not on the idle list
			c.elements[conn] = c.idle.PushBack(conn)
		}
	}
}
