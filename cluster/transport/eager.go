package transport

import (
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// A goroutine that waits for a socket is woken by Go's network poller. While every thread has goroutines to run, as in
// a flood of clients, Go polls only every 10 to 20 ms, and for at most 128 sockets. A heartbeat or its answer then lies
// unread behind thousands of ready client sockets, until the leader believes that it has lost its majority.
//
// Timers don't wait in that line. So a read of an eagerConn gives the socket a short deadline, and tries again when
// that has passed. A read that times out has consumed nothing, so no byte is lost.

// These are the longest times for which a read waits for the poller before it tries its socket again.
const (
	// answerInterval is for dialled connections. They are read only while an answer is due.
	answerInterval = 20 * time.Millisecond
	// requestInterval is for accepted connections. They are read all the time, so their retries cost CPU at rest.
	requestInterval = 50 * time.Millisecond
)

// A socket is a TCP connection. It keeps syscall.Conn, by which the TLS handshake notices that its peer has hung up.
type socket interface {
	net.Conn
	syscall.Conn
}

// eagerConn is a TCP connection whose reads don't depend on the poller. To its user, it behaves like its socket.
type eagerConn struct {
	socket
	// interval is the time between two tries of a read. While it is 0, reads wait for the poller. Don't set it
	// during a read.
	interval time.Duration

	mu       sync.Mutex // guards the fields below, and keeps the socket's read deadline at the earlier of them
	deadline time.Time  // the read deadline that the user has set; zero if there is none
	rereadAt time.Time  // when the waiting read tries again; zero if no read waits
}

// eagerListener accepts eagerConns without an interval. They get one after their greeting, so that strangers' connections
// cost no retries.
type eagerListener struct{ net.Listener }

func (l eagerListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &eagerConn{socket: c.(socket)}, nil
}

func (c *eagerConn) Read(b []byte) (int, error) {
	if c.interval == 0 {
		return c.socket.Read(b)
	}
	defer c.setRereadAt(time.Time{})
	for {
		c.setRereadAt(nextMultiple(c.interval))
		n, err := c.socket.Read(b)
		if !errors.Is(err, os.ErrDeadlineExceeded) || c.deadlinePassed() {
			return n, err
		}
	}
}

// nextMultiple returns the next time at which the clock shows a multiple of interval. So all idle connections retry
// together, and wake the process only once. Unlike that of Truncate, the result has a monotonic reading.
func nextMultiple(interval time.Duration) time.Time {
	now := time.Now()
	return now.Add(interval - now.Sub(now.Truncate(interval)))
}

func (c *eagerConn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

func (c *eagerConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return c.applyEarlier()
}

func (c *eagerConn) setRereadAt(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rereadAt = t
	_ = c.applyEarlier() // fails only if the socket is closed, which the next read reports
}

// applyEarlier sets the socket's read deadline to the earlier of the two times that are set. The caller holds mu.
func (c *eagerConn) applyEarlier() error {
	if c.rereadAt.IsZero() {
		return c.socket.SetReadDeadline(c.deadline)
	}
	if c.deadline.IsZero() || c.rereadAt.Before(c.deadline) {
		return c.socket.SetReadDeadline(c.rereadAt)
	}
	return c.socket.SetReadDeadline(c.deadline)
}

// deadlinePassed reports whether the user's read deadline has passed.
func (c *eagerConn) deadlinePassed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.deadline.IsZero() && !time.Now().Before(c.deadline)
}
