package peers

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// An http.Transport dials for each request that finds no idle connection, and finishes that dial even if the
// request gets another connection first. So a burst of requests would cost one TLS handshake each.
// A dialPacer delays such dials, and drops those that are no longer needed.

const (
	dialRound = 50 * time.Millisecond
	// firstDials is how many dials may start in a round after a quiet time.
	firstDials = 2
	// quietAfter is longer than a round, because a busy node wakes the delayed dials late.
	quietAfter = 4 * dialRound
)

var errDialNotNeeded = errors.New("the request needs no new connection any more")

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// A dialPacer lets twice as many dials start in each round as in the one before. So requests that each do
// need a connection, like a thousand waits, have theirs within half a second.
// It never waits for a dial to end, so a dead one delays no other. The zero value is ready for use.
type dialPacer struct {
	mu       sync.Mutex // guards what follows
	roundEnd time.Time
	allowed  int // in this round
	started  int
}

// pace returns nil for nil.
func (p *dialPacer) pace(dial dialFunc) dialFunc {
	if dial == nil {
		return nil
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		waiting, known := ctx.Value(waitingKey{}).(*atomic.Bool)
		for !known || waiting.Load() {
			pause := p.start()
			if pause == 0 {
				return dial(ctx, network, address)
			}
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		return nil, errDialNotNeeded
	}
}

// start counts a dial and returns 0, or returns the time until the next round.
func (p *dialPacer) start() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !now.Before(p.roundEnd) {
		p.allowed = firstDials
		if now.Sub(p.roundEnd) < quietAfter {
			p.allowed = max(firstDials, 2*p.started)
		}
		p.started = 0
		p.roundEnd = now.Add(dialRound)
	}
	if p.started == p.allowed {
		return p.roundEnd.Sub(now)
	}
	p.started++
	return 0
}

// waitingKey finds, in the context of a dial, whether its request is waiting for a connection.
// net/http passes nothing else from a request to its dial.
type waitingKey struct{}

// A pacedTransport tells the dials of its transport whether they are still needed.
type pacedTransport struct{ next http.RoundTripper }

func (t pacedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	waiting := new(atomic.Bool)
	defer waiting.Store(false)
	ctx := context.WithValue(r.Context(), waitingKey{}, waiting)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { waiting.Store(true) }, // again if the transport resends the request
		GotConn: func(httptrace.GotConnInfo) { waiting.Store(false) },
	})
	return t.next.RoundTrip(r.WithContext(ctx))
}

func (t pacedTransport) CloseIdleConnections() { closeIdle(t.next) }
