package connection

import (
	"net"
	"net/http"
	"slices"
	"testing"
)

// When there are too many connections, whoever has most of them loses some.
func TestP15_WhoHasMostLosesSome(t *testing.T) {
	all := NewPool(5)
	var closed []*hostConn
	honest := open(all, "10.0.0.1", &closed)
	for range 20 {
		open(all, "192.0.2.7", &closed)
	}
	if open(all, "10.0.0.2", &closed); slices.Contains(closed, honest) || len(closed) != 17 {
		t.Errorf("%d were closed; the honest one: %v", len(closed), slices.Contains(closed, honest))
	}
}

// A host whose connections are all being served loses one for another host's new one.
func TestP15_ABusyHostLocksNobodyOut(t *testing.T) {
	all := NewPool(3)
	var closed []*hostConn
	for range 3 {
		all.Serving(open(all, "192.0.2.7", &closed))
	}
	open(all, "10.0.0.1", &closed)
	if len(closed) != 1 || closed[0].host != "192.0.2.7" {
		t.Errorf("closed: %v", closed)
	}
}

type hostConn struct {
	net.Conn
	host string
	all  *[]*hostConn // that were closed
}

// open is a new connection of a host.
func open(of *Pool, host string, closed *[]*hostConn) *hostConn {
	c := &hostConn{host: host, all: closed}
	of.Changed(c, http.StateNew)
	return c
}

func (c *hostConn) RemoteAddr() net.Addr { return &net.UnixAddr{Name: c.host + ":1"} }

func (c *hostConn) Close() error {
	*c.all = append(*c.all, c)
	return nil
}

// A trunk carries many requests, so those with a connection of their own go first.
func TestAHijackedConnectionIsClosedLast(t *testing.T) {
	const size = 50
	all := NewPool(size)
	var closed []*hostConn
	var own *hostConn
	for i := range size {
		c := open(all, "192.0.2.7", &closed)
		all.Serving(c)
		if i == 0 {
			own = c
		} else {
			all.Changed(c, http.StateHijacked)
		}
	}
	open(all, "10.0.0.1", &closed)
	all.Changed(own, http.StateClosed)
	open(all, "10.0.0.2", &closed)
	if len(closed) != 2 || closed[0] != own || closed[1].host != own.host {
		t.Errorf("closed: %v", closed)
	}
}
