package certs

import (
	"container/list"
	"runtime"
	"sync"
	"time"
)

const (
	// staleAfter is the waiting time after which a client will probably time out before its handshake finishes.
	staleAfter = 500 * time.Millisecond
	// Every oldestEvery-th turn goes to the client that has waited longest, to prevent starvation.
	oldestEvery = 8
)

// A handshakeQueue gives the TLS handshakes of the HTTP server a lower priority than all other work. A handshake
// takes as much processor time as several lease renewals, and after a failover, thousands arrive together.
//
// Handshakes take turns. The one whose turn it is yields to Go's scheduler, so that all other runnable goroutines go
// first: heartbeats, handshakes of Raft connections, and requests on open connections. When it runs again, it passes
// the turn to the next handshake, and only then does its own work. So one handshake starts in each round of the
// scheduler.
//
// A handshake joins the queue once its ClientHello has arrived, and does no I/O while it has the turn. So a client
// that stalls blocks nobody.
//
// Every oldestEvery-th turn goes to the oldest client. The other turns are chosen like this:
//
//   - Other nodes go before clients, because they forward renewals.
//   - Clients normally go oldest first.
//   - If the oldest client has waited longer than staleAfter, the newest goes first. Otherwise, in a long queue,
//     every client would wait until just before its timeout.
//
// The server's limit on connections bounds the queue. The zero value is ready for use.
type handshakeQueue struct {
	mu             sync.Mutex // guards what follows
	taken          bool       // a handshake has the turn
	started        int        // how many handshakes have started
	nodes, clients list.List  // of *queued, the oldest first
}

// queued is a handshake that waits for its turn.
type queued struct {
	since time.Time
	turn  chan struct{} // closed when the handshake gets the turn
}

// await waits for a handshake's turn, and passes the turn on. fromNode is true if the peer is another node.
// disconnected reports whether the peer has disconnected meanwhile. await returns false if it has, and the handshake
// should then be dropped.
func (q *handshakeQueue) await(fromNode bool, disconnected func() bool) bool {
	q.takeTurn(fromNode)
	starts := !disconnected()
	if starts {
		runtime.Gosched() // let the other runnable goroutines go first
	}
	q.passTurn(starts)
	return starts
}

// takeTurn blocks until the caller has the turn.
func (q *handshakeQueue) takeTurn(fromNode bool) {
	q.mu.Lock()
	if !q.taken {
		q.taken = true
		q.mu.Unlock()
		return
	}
	waiter := &queued{since: time.Now(), turn: make(chan struct{})}
	if fromNode {
		q.nodes.PushBack(waiter)
	} else {
		q.clients.PushBack(waiter)
	}
	q.mu.Unlock()
	<-waiter.turn
}

// passTurn gives the turn to the next waiting handshake. started is false if the caller's client had disconnected.
func (q *handshakeQueue) passTurn(started bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if started {
		q.started++
	}
	next := q.takeNext()
	if next == nil {
		q.taken = false
		return
	}
	close(next.turn)
}

// takeNext removes and returns the handshake that gets the next turn, or nil if none waits. The caller holds mu.
func (q *handshakeQueue) takeNext() *queued {
	oldest := q.clients.Front()
	switch {
	case oldest != nil && q.started%oldestEvery == 0: // prevent starvation
		return q.clients.Remove(oldest).(*queued)
	case q.nodes.Len() > 0:
		return q.nodes.Remove(q.nodes.Front()).(*queued)
	case oldest == nil:
		return nil
	case time.Since(oldest.Value.(*queued).since) < staleAfter:
		return q.clients.Remove(oldest).(*queued)
	}
	return q.clients.Remove(q.clients.Back()).(*queued) // the oldest client has waited too long, so take the newest
}
