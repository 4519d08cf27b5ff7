package sim

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/wire"
)

const (
	// stuckBound is how long a connection with a withheld request lasts, unless its sender gives up sooner.
	stuckBound = 3 * time.Second
	// lateHTTPBound keeps a request within the shortest window of P11, which is 30 seconds.
	lateHTTPBound = 20 * time.Second
)

// An httpKind has the chance that such a request arrives only after its sender has given up.
type httpKind struct {
	name     string
	withheld float64
}

var (
	joins     = httpKind{"join", 0.1}
	moves     = httpKind{"move or registration", 0.1}
	claims    = httpKind{"claim", 0.05}
	forwards  = httpKind{"forwarded request", 0.01}
	questions = httpKind{"question to a peer", 0.002}
)

func kindOfHTTP(request []byte) httpKind {
	has := func(text string) bool { return bytes.Contains(request, []byte(text)) }
	switch {
	case has(cluster.MembersPath) && has(`"member":true`):
		return moves
	case has(cluster.MembersPath):
		return joins
	case has(wire.HeaderClaim) || has(wire.HeaderUnclaim):
		return claims
	case has(wire.HeaderForwarded) && !has(trunkPath):
		return forwards
	}
	return questions
}

// dialer is the way from a node to the others' APIs.
func (l *lateMessages) dialer(from string) func(context.Context, string, string) (net.Conn, error) {
	dial := l.w.net.nodeDialer(from)
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &lateConn{Conn: c, late: l, from: from, to: c.RemoteAddr().String()}, nil
	}
}

// A lateConn sometimes accepts a request, and delivers it only after the connection has ended, once. It leaves
// the frames of a trunk to latetrunk.go, because they mean nothing on a new connection.
type lateConn struct {
	net.Conn
	late     *lateMessages
	from, to string

	mu       sync.Mutex // guards what follows
	withheld []byte
	closed   bool
}

func (c *lateConn) Write(p []byte) (int, error) {
	if c.withhold(p) {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (c *lateConn) withhold(p []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	if c.withheld == nil {
		firstLine, _, _ := bytes.Cut(p, []byte("\r\n"))
		if isFrame(p) || !bytes.HasSuffix(firstLine, []byte(" HTTP/1.1")) || !c.late.happens(c.chance(p)) {
			return false
		}
		time.AfterFunc(c.late.upTo(stuckBound), func() { c.Close() })
	}
	c.withheld = append(c.withheld, p...)
	return true
}

func (c *lateConn) chance(request []byte) float64 {
	if n := c.late.w.net; n.link(c.from, c.to).isCut() || n.firewall(c.to).isCut() {
		return retransmitted
	}
	return kindOfHTTP(request).withheld
}

func (c *lateConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed && c.withheld != nil {
		go c.late.deliverHTTP(c.from, c.to, c.withheld)
	}
	c.closed = true
	return c.Conn.Close()
}

// deliverHTTP lets a request arrive later. The end of its connection follows at once, or after a while.
func (l *lateMessages) deliverHTTP(from, to string, request []byte) {
	if !l.travel(from, to, lateHTTPBound) {
		return
	}
	ctx, cancel := context.WithTimeout(l.ctx, dialBound)
	defer cancel()
	c, err := l.w.net.dialer(from)(ctx, "tcp", to+":80")
	if err != nil {
		return
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(rpcBound))
	if _, err := c.Write(request); err != nil {
		return
	}
	l.count("late", kindOfHTTP(request).name)
	l.noteResent(request)
	_ = c.SetDeadline(time.Now().Add(l.upTo(rpcBound)))
	_, _ = io.Copy(io.Discard, c)
}

// noteResent notes a request that net/http retries by itself when its connection breaks.
func (l *lateMessages) noteResent(request []byte) {
	q, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(request)))
	if err != nil || q.ContentLength != 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resent[q.Header.Get(wire.HeaderIdempotencyKey)]++
}
