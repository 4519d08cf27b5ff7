package transport

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

// A goroutine that waits for a socket is woken by Go's network poller. While every thread has goroutines to run, as in
// a flood of clients, Go polls only every 10 to 20 ms, and for at most 128 sockets. A follower's answer then lies
// unread behind thousands of ready client sockets, until the leader believes that it has lost its majority.
//
// Timers don't wait in that line. So a read of an eagerConn gives the socket a short deadline, and tries again when
// that has passed. A read that times out has consumed nothing, so no byte is lost.

// rereadInterval is how long a read of an eagerConn waits for the poller before it tries the socket again.
const rereadInterval = 20 * time.Millisecond

// eagerConn is a TCP connection whose reads don't depend on the poller. To its user, it behaves like the connection
// that it wraps. A waiting read costs CPU, so it suits connections that are read only while an answer is due.
type eagerConn struct {
	net.Conn

	mu       sync.Mutex // guards the fields below, and keeps the socket's read deadline at the earlier of them
	deadline time.Time  // the read deadline that the user has set; zero if there is none
	rereadAt time.Time  // when the waiting read tries again; zero if no read waits
}

func (c *eagerConn) Read(b []byte) (int, error) {
	defer c.setRereadAt(time.Time{})
	for {
		c.setRereadAt(time.Now().Add(rereadInterval))
		n, err := c.Conn.Read(b)
		if !errors.Is(err, os.ErrDeadlineExceeded) || c.deadlinePassed() {
			return n, err
		}
	}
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
		return c.Conn.SetReadDeadline(c.deadline)
	}
	if c.deadline.IsZero() || c.rereadAt.Before(c.deadline) {
		return c.Conn.SetReadDeadline(c.rereadAt)
	}
	return c.Conn.SetReadDeadline(c.deadline)
}

// deadlinePassed reports whether the user's read deadline has passed.
func (c *eagerConn) deadlinePassed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.deadline.IsZero() && !time.Now().Before(c.deadline)
}
