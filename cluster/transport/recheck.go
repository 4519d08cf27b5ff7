package transport

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// recheckEvery is how long a waiting Read relies on Go's network poller.
	recheckEvery = 20 * time.Millisecond
	// recheckFor is how long one Read goes on rechecking. After that, the connection is a spare
	// one of Raft's pool, or its peer is no longer the leader.
	recheckFor = 2 * time.Second
)

// A recheckingConn finds its input even while Go's network poller is behind.
//
// While all processors are busy, the runtime takes only 128 ready sockets from the kernel every 10 ms,
// oldest first. When thousands of clients send or disconnect at once, a heartbeat would wait behind
// them for longer than the leader lease. Timers don't wait in that queue. So a Read ends its wait with
// a short deadline, and asks the socket again. Callers see only their own deadlines.
type recheckingConn struct {
	net.Conn

	mu       sync.Mutex // guards what follows, and the socket's read deadline
	deadline time.Time  // the caller's, for reads; zero: none
	armed    time.Time  // the socket's, for reads; zero: none
}

func (c *recheckingConn) Read(b []byte) (int, error) {
	began := time.Now()
	for now := began; ; {
		c.arm(now, now.Sub(began) < recheckFor)
		n, err := c.Conn.Read(b)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		now = time.Now()
		if c.timedOut(now) {
			return 0, err
		}
	}
}

// arm sets the socket's deadline for the next wait. It keeps a recheck that is still to come, because
// moving a timer can wake a thread.
func (c *recheckingConn) arm(now time.Time, recheck bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := c.deadline
	if recheck {
		next = earlier(next, now.Add(recheckEvery))
	}
	if c.armed.After(now) && earlier(c.armed, next).Equal(c.armed) {
		return
	}
	c.armed = next
	_ = c.Conn.SetReadDeadline(next) // if it is closed, the read says so
}

func (c *recheckingConn) timedOut(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.deadline.IsZero() && !now.Before(c.deadline)
}

func (c *recheckingConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	if earlier(c.armed, t).Equal(c.armed) {
		return nil // Read sets it when the socket's has passed
	}
	c.armed = t
	return c.Conn.SetReadDeadline(t)
}

func (c *recheckingConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// earlier returns the earlier of two deadlines, where the zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
