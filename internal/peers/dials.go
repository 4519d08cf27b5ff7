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

// This file limits how fast new connections to a peer are dialled. An http.Transport dials for each request that finds
// no idle connection, and finishes that dial even if the request gets another connection first. So each request of a
// burst would cost a TLS handshake. A dialPacer delays such dials, and drops those that are no longer needed.

const (
	// dialRound is the length of a round: the interval for which dials are counted and limited.
	dialRound = 50 * time.Millisecond
	// firstDials is how many dials may always start in a round.
	firstDials = 2
	// maxHandshakes limits the TLS dials of a round. Each takes milliseconds of work, which must not delay heartbeats.
	maxHandshakes = 4
	// A round's finished dials raise the next round's allowance only if that round starts within quietAfter of this
	// one's end. quietAfter is longer than a round, because goroutines on a busy node wake late.
	quietAfter = 4 * dialRound
)

var errDialNotNeeded = errors.New("the request needs no new connection any more")

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// A dialPacer lets firstDials dials start in each round, plus two for each dial that finished in the previous round.
// So a slow or hung peer gets few dials, and a dial that hangs blocks no other. But if many requests really need a
// connection, for example to a distant leader, the allowance grows quickly.
type dialPacer struct {
	maxPerRound int // the upper limit on the dials of one round

	mu       sync.Mutex // guards what follows
	roundEnd time.Time
	allowed  int // how many more dials may start in this round
	ended    int // how many dials have finished in this round, successfully or not
}

// pace wraps dial with a dialPacer that starts at most maxPerRound dials in a round. It returns nil if dial is nil.
func pace(dial dialFunc, maxPerRound int) dialFunc {
	if dial == nil {
		return nil
	}
	p := &dialPacer{maxPerRound: maxPerRound}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		// waiting is true while the request that caused this dial has no connection. pacedTransport, below, sets it.
		waiting, known := ctx.Value(waitingKey{}).(*atomic.Bool)
		// Keep trying while the request still needs a connection, or if that is unknown.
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

// start counts a dial and returns 0 if the dial may start now. Otherwise it returns the time until the next round.
func (p *dialPacer) start() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !now.Before(p.roundEnd) { // start a new round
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

// waitingKey is the context key for an *atomic.Bool that is true while the request waits for a connection. The context
// is the only thing that net/http passes from a request to its dial.
type waitingKey struct{}

// A pacedTransport adds the waitingKey flag to each request, so that a delayed dial knows whether it is still needed.
type pacedTransport struct{ next http.RoundTripper }

func (t pacedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	waiting := new(atomic.Bool)
	defer waiting.Store(false)
	ctx := context.WithValue(r.Context(), waitingKey{}, waiting)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { waiting.Store(true) }, // is called again if the transport resends the request
		GotConn: func(httptrace.GotConnInfo) { waiting.Store(false) },
	})
	return t.next.RoundTrip(r.WithContext(ctx))
}

func (t pacedTransport) CloseIdleConnections() { closeIdle(t.next) }
