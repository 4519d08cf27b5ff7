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
	// filesForOthers are the file descriptors that connections of clients leave for the log,
	// the other nodes and whatever else a node needs.
	filesForOthers = 256
	// mostConnections is the limit where the system has none.
	mostConnections = 1 << 20
)

// Pool keeps a server below the number of files that the process may open. Above that,
// the host with most connections loses the one that has gone for longest without a request. So
// idle or slow clients lock nobody out.
type Pool struct {
	limit int

	mu       sync.Mutex // guards what follows
	open     int
	of       map[string]int             // how many each host has open
	waiting  *list.List                 // of net.Conn without a request that is being served, oldest first
	at       map[net.Conn]*list.Element // of all that are open; nil: a request is being served
	hijacked map[net.Conn]bool          // net/http does not tell when these close
}

// NewPool allows so many connections.
func NewPool(limit int) *Pool {
	return &Pool{limit: limit, of: map[string]int{}, hijacked: map[net.Conn]bool{}, waiting: list.New(), at: make(map[net.Conn]*list.Element)}
}

// SystemLimit is what the system allows.
func SystemLimit() int {
	files, known := datadir.MaxOpenFiles()
	if !known || files > mostConnections {
		return mostConnections
	}
	return max(int(files)-filesForOthers, int(files)/2)
}

// Changed is for the ConnState of an http.Server.
func (c *Pool) Changed(conn net.Conn, state http.ConnState) {
	if state == http.StateActive || state == http.StateIdle {
		return // Serving tells when a request begins and ends
	}
	var dispensable net.Conn
	host := certs.HostOf(conn.RemoteAddr().String())
	c.mu.Lock()
	switch state {
	case http.StateNew:
		c.at[conn] = c.waiting.PushBack(conn)
		c.of[host]++
		c.open++
		if c.open > c.limit {
			dispensable = c.dispensable()
		}
	case http.StateHijacked:
		c.hijacked[conn] = true // it counts until its request has been served
	case http.StateClosed:
		c.forget(conn)
	}
	c.mu.Unlock()
	if dispensable != nil {
		dispensable.Close() // its own goroutine tells of that
	}
}

// forget takes a connection off the books. The caller has the lock.
func (c *Pool) forget(conn net.Conn) {
	host := certs.HostOf(conn.RemoteAddr().String())
	c.open--
	c.of[host]--
	if c.of[host] == 0 {
		delete(c.of, host)
	}
	c.busy(conn)
	delete(c.at, conn)
	delete(c.hijacked, conn)
}

// dispensable is the oldest connection without a request, of the host that has most of all. The
// caller has the lock, and there is a connection without a request.
func (c *Pool) dispensable() net.Conn {
	most := slices.Max(slices.Collect(maps.Values(c.of)))
	for e := c.waiting.Front(); e != nil; e = e.Next() {
		if conn := e.Value.(net.Conn); c.of[certs.HostOf(conn.RemoteAddr().String())] == most {
			return conn
		}
	}
	for conn := range c.at { // all of that host's are being served
		if c.of[certs.HostOf(conn.RemoteAddr().String())] == most {
			return conn
		}
	}
	return nil // not reached: of has the hosts of at
}

func (c *Pool) busy(conn net.Conn) {
	if e := c.at[conn]; e != nil {
		c.waiting.Remove(e)
		c.at[conn] = nil
	}
}

// Serving keeps a connection while a request on it is served, until done is called.
func (c *Pool) Serving(conn net.Conn) (done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy(conn)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.hijacked[conn] {
			c.forget(conn)
		} else if e, open := c.at[conn]; open && e == nil {
			c.at[conn] = c.waiting.PushBack(conn)
		}
	}
}
