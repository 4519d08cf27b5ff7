package peers

import (
	"context"
	"errors"
	"math"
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
	// unlimitedDials is the limit for dials without TLS.
	unlimitedDials = math.MaxInt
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

	mu            sync.Mutex // guards what follows
	roundEnd      time.Time
	dialsLeft     int // in this round
	dialsFinished int // in this round, successfully or not
}

// pace wraps dial with a dialPacer that starts at most maxPerRound dials in a round. It returns nil if dial is nil.
func pace(dial dialFunc, maxPerRound int) dialFunc {
	if dial == nil {
		return nil
	}
	p := &dialPacer{maxPerRound: maxPerRound}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		needsConn, isTracked := ctx.Value(needsConnKey{}).(*atomic.Bool)
		// Keep trying while the request still needs a connection, or if that is unknown.
		for !isTracked || needsConn.Load() {
			pause := p.tryStart()
			if pause == 0 {
				defer p.finish()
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

// tryStart counts a dial and returns 0 if the dial may start now. Otherwise it returns the time until the next round.
func (p *dialPacer) tryStart() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !now.Before(p.roundEnd) { // start a new round
		p.dialsLeft = firstDials
		if now.Sub(p.roundEnd) < quietAfter {
			p.dialsLeft = min(firstDials+2*p.dialsFinished, p.maxPerRound)
		}
		p.dialsFinished = 0
		p.roundEnd = now.Add(dialRound)
	}
	if p.dialsLeft == 0 {
		return p.roundEnd.Sub(now)
	}
	p.dialsLeft--
	return 0
}

func (p *dialPacer) finish() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dialsFinished++
}

// needsConnKey is the context key for an *atomic.Bool that is true while the request waits for a connection. The
// context is the only thing that net/http passes from a request to its dial.
type needsConnKey struct{}

// A pacedTransport adds the needsConnKey flag to each request, so that a delayed dial knows whether it is still needed.
type pacedTransport struct{ next http.RoundTripper }

func (t pacedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	needsConn := new(atomic.Bool)
	defer needsConn.Store(false)
	ctx := context.WithValue(r.Context(), needsConnKey{}, needsConn)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { needsConn.Store(true) }, // is called again if the transport resends the request
		GotConn: func(httptrace.GotConnInfo) { needsConn.Store(false) },
	})
	return t.next.RoundTrip(r.WithContext(ctx))
}

func (t pacedTransport) CloseIdleConnections() { closeIdle(t.next) }
