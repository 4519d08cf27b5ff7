package certs

import (
	"container/list"
	"runtime"
	"sync"
	"time"
)

const (
	// staleAfter is the wait after which a client is likely to give up before its handshake ends.
	staleAfter = 500 * time.Millisecond
	// One turn in oldestEvery goes to the client that has waited for longest, to prevent starvation.
	oldestEvery = 8
)

// A handshakeQueue starts one handshake in each round of Go's scheduler. A handshake takes as much processor
// time as several renewals, and after a failover thousands arrive together. So whatever else is ready
// to run goes first: heartbeats, Raft's own handshakes, and requests on open connections.
//
// A handshake queues once its hello has arrived, and gives up its turn before it reads or writes again.
// So a client that stalls holds nothing.
//
// Nodes go before clients, because they forward renewals. Clients are served in order, until the oldest
// is stale. Then the newest goes first, or all would wait until just before they give up.
// The server's limit on connections bounds the queue. The zero value is ready for use.
type handshakeQueue struct {
	mu             sync.Mutex // guards what follows
	taken          bool       // somebody has the turn
	started        int        // handshakes so far
	nodes, clients list.List  // of *queued, the oldest first
}

type queued struct {
	since time.Time
	turn  chan struct{} // closed when it has the turn
}

// await waits for a handshake's turn, and reports whether its client is still there.
func (q *handshakeQueue) await(fromNode bool, gone func() bool) bool {
	q.takeTurn(fromNode)
	starts := !gone()
	if starts {
		runtime.Gosched() // to the end of the global run queue; see admission.Turnstile
	}
	q.passTurn(starts)
	return starts
}

func (q *handshakeQueue) takeTurn(fromNode bool) {
	q.mu.Lock()
	if !q.taken {
		q.taken = true
		q.mu.Unlock()
		return
	}
	own := &queued{since: time.Now(), turn: make(chan struct{})}
	if fromNode {
		q.nodes.PushBack(own)
	} else {
		q.clients.PushBack(own)
	}
	q.mu.Unlock()
	<-own.turn
}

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

// takeNext returns nil if nobody waits. The caller has the mutex.
func (q *handshakeQueue) takeNext() *queued {
	oldest := q.clients.Front()
	switch {
	case oldest != nil && q.started%oldestEvery == 0:
		return q.clients.Remove(oldest).(*queued)
	case q.nodes.Len() > 0:
		return q.nodes.Remove(q.nodes.Front()).(*queued)
	case oldest == nil:
		return nil
	case time.Since(oldest.Value.(*queued).since) < staleAfter:
		return q.clients.Remove(oldest).(*queued)
	}
	return q.clients.Remove(q.clients.Back()).(*queued)
}
