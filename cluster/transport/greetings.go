package transport

import (
	"maps"
	"net"
	"slices"
	"sync"

	"fencepost/cluster/certs"
)

// maxGreetings limits the accepted connections that have not yet shown that they belong to this cluster.
const maxGreetings = 64

// greetings tracks the accepted connections that have not yet shown that they belong to this cluster, which they do
// with a greeting that has the cluster's id. Anybody who reaches the port can open such connections and send nothing.
// So if there are too many, the host with the most connections loses its oldest one. A member's connection stays in
// this list for only a round trip or two, so it gets through however many idle connections there are.
type greetings struct {
	mu     sync.Mutex // guards all fields
	open   []net.Conn // oldest first
	closed bool       // close has been called
}

// add tracks a new connection, and evicts one if there are too many. After close it returns false, and the caller must
// close the connection.
func (g *greetings) add(c net.Conn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.open = append(g.open, c)
	if len(g.open) > maxGreetings {
		i := g.oldestOfBusiestHost()
		g.open[i].Close() // this makes the goroutine that checks the connection return
		g.open = slices.Delete(g.open, i, i+1)
	}
	return true
}

// oldestOfBusiestHost returns the index in open of the oldest connection of the host with the most connections.
func (g *greetings) oldestOfBusiestHost() (index int) {
	perHost := map[string]int{}
	for _, c := range g.open {
		perHost[host(c)]++
	}
	most := slices.Max(slices.Collect(maps.Values(perHost)))
	return slices.IndexFunc(g.open, func(c net.Conn) bool { return perHost[host(c)] == most })
}

// remove stops tracking a connection whose checks have ended.
func (g *greetings) remove(c net.Conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open = slices.DeleteFunc(g.open, func(other net.Conn) bool { return other == c })
}

// close closes all tracked connections, and makes add refuse new ones.
func (g *greetings) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	for _, c := range g.open {
		c.Close()
	}
}

func host(c net.Conn) string { return certs.HostOf(c.RemoteAddr().String()) }
