package httpapi

import (
	"errors"
	"net"
	"os"
	"runtime"
	"sync/atomic"

	"fencepost/httpapi/internal/admission"
)

// connectionsAtOnce is how many connections begin or end in one round of the scheduler. A connection's first
// request takes several times as long as a later one, because its stack and its buffers are new.
const connectionsAtOnce = 64

// requestsAtOnce is how many later requests begin in one round of the scheduler. It is more than admission
// control lets in or refuses of one class in a round, so that a flood queues there, where holders go first.
const requestsAtOnce = 512

// Yielding is a listener that lets others have a turn between some connections and the next: when they
// open, when they send a request, and when they close. Thousands that do so at once would otherwise all want
// the processor together, and Raft's heartbeats would wait behind them. One goroutine may call Accept.
//
// The NetConn method of its connections returns those of l.
func Yielding(l net.Listener) net.Listener {
	return &yielding{
		Listener:    l,
		connections: admission.NewTurnstile(connectionsAtOnce),
		requests:    admission.NewOpenTurnstile(requestsAtOnce),
	}
}

type yielding struct {
	net.Listener
	accepted    int
	connections admission.Turnstile
	requests    *admission.OpenTurnstile // apart, so that a holder's renewal doesn't queue behind new connections' first bytes
}

func (l *yielding) Accept() (net.Conn, error) {
	l.accepted++
	if l.accepted%admission.StepItems == 0 {
		runtime.Gosched()
	}
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &yieldingConn{Conn: c, listener: l}, nil
}

// A yieldingConn waits for its turn before it returns the first bytes of a request, and before it reports that its peer is gone.
type yieldingConn struct {
	net.Conn
	listener *yielding
	begun    atomic.Bool
	answered atomic.Bool // it has written since it last read, so the next bytes begin a request
}

func (c *yieldingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	first := !c.begun.Swap(true)
	// After each request, net/http ends its background read with a deadline.
	gone := err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
	if first || gone {
		c.listener.connections.Pass()
		return n, err
	}
	if n > 0 && c.answered.Load() {
		c.answered.Store(false)
		c.listener.requests.Pass()
	}
	return n, err
}

func (c *yieldingConn) Write(b []byte) (int, error) {
	c.answered.Store(true)
	return c.Conn.Write(b)
}

// CloseWrite lets net/http deliver a refusal before it closes a connection with unread data.
func (c *yieldingConn) CloseWrite() error {
	tcp, ok := c.Conn.(interface{ CloseWrite() error })
	if !ok {
		return errors.ErrUnsupported
	}
	return tcp.CloseWrite()
}

func (c *yieldingConn) NetConn() net.Conn { return c.Conn }
