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
	// firstDials is how many dials may start in every round.
	firstDials = 2
	// maxHandshakes limits the TLS dials of a round. Each takes milliseconds of work, which must not delay heartbeats.
	maxHandshakes = 4
	// quietAfter is when ended dials no longer count. It is longer than a round, because a busy node wakes late.
	quietAfter = 4 * dialRound
)

var errDialNotNeeded = errors.New("the request needs no new connection any more")

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// A dialPacer lets a few dials start in each round, and two more for each that has ended in the round before.
// So a node that hangs or is slow gets few, and a dead dial delays no other. But if many requests do need
// a connection, as to a distant leader, the number grows.
type dialPacer struct {
	maxPerRound int // the upper limit on the dials of one round

	mu       sync.Mutex // guards what follows
	roundEnd time.Time
	allowed  int // more in this round
	ended    int // in this round
}

// pace wraps dial with a dialPacer that starts at most maxPerRound dials in a round. It returns nil if dial is nil.
func pace(dial dialFunc, maxPerRound int) dialFunc {
	if dial == nil {
		return nil
	}
	p := &dialPacer{maxPerRound: maxPerRound}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		waiting, known := ctx.Value(waitingKey{}).(*atomic.Bool)
		for !known || waiting.Load() {
			pause := p.start()
			if pause == 0 {
				defer p.end()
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
			p.allowed = min(firstDials+2*p.ended, p.maxPerRound)
		}
		p.ended = 0
		p.roundEnd = now.Add(dialRound)
	}
	if p.allowed == 0 {
		return p.roundEnd.Sub(now)
	}
	p.allowed--
	return 0
}

func (p *dialPacer) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended++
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
