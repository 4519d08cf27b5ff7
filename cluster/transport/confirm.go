package transport

import (
	"context"
	"sync"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// roundsPerTrip is how many rounds of extra heartbeats overlap on a slow network.
	roundsPerTrip = 4
	// minRoundGap keeps rounds from overlapping on a fast network, where sharing one saves more time.
	minRoundGap = 5 * time.Millisecond
	// maxRoundGap is also how soon waiting reads learn that the term is over.
	maxRoundGap = 100 * time.Millisecond
	// maxExtraHeartbeats is how many may be in flight to one voter. Each takes a connection.
	maxExtraHeartbeats = roundsPerTrip + 2
)

// ConfirmLeader returns nil once it is certain that no later term had a leader when it was called.
// That takes about one round trip. This node must have been elected in the term.
//
// It replaces Raft's VerifyLeader, which counts non-voters, and answers to messages from before the call.
func (t *Transport) ConfirmLeader(ctx context.Context, term uint64) error {
	metrics.IncrCounter([]string{"raft", "verify_leader"}, 1) // a released metric, which VerifyLeader would count
	c := t.router.quorum.request(term)
	await.Signal(t.extra.wake)
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return ctx.Err()
	case <-t.ctx.Done():
		return raft.ErrRaftShutdown
	}
}

// extraHeartbeats spare a confirmation the wait for Raft's next messages. Those count as well, so
// an extra heartbeat that fails or is left out needs no retry.
type extraHeartbeats struct {
	router  *router
	maySend func(term uint64) error
	wake    chan struct{} // buffer of one: a confirmation waits

	mu       sync.Mutex // guards inFlight
	inFlight map[raft.ServerID]int
}

func (e *extraHeartbeats) run(ctx context.Context) {
	var served *confirmation
	for ctx.Err() == nil {
		newest, latency := e.router.quorum.pending()
		if newest == nil {
			await.Next(ctx, e.wake)
			continue
		}
		if newest != served && e.maySend(newest.term) == nil {
			served = newest
			e.sendRound(ctx, newest.term)
		}
		gap := min(max(latency/roundsPerTrip, minRoundGap), maxRoundGap)
		select {
		case <-newest.done:
		case <-time.After(gap):
		case <-ctx.Done():
		}
	}
}

func (e *extraHeartbeats) sendRound(ctx context.Context, term uint64) {
	for _, voter := range e.router.node.voters(term) {
		if voter.ID == e.router.node.ID || !e.reserve(voter.ID) {
			continue
		}
		go func() { // ends by the network's timeout, which a stop must not wait for
			defer e.release(voter.ID)
			if !e.send(voter, term) {
				await.Sleep(ctx, retryPause) // or every read would dial a node that is down
			}
		}()
	}
}

func (e *extraHeartbeats) send(voter raft.Server, term uint64) (accepted bool) {
	r := e.router
	send := r.Network.AppendEntries
	if pooled, ok := r.Network.(pooledNetwork); ok {
		send = pooled.sendExtraHeartbeat
	}
	to := r.route(voter.ID, voter.Address)
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: r.headerWith(nil), Term: term}
	var answer raft.AppendEntriesResponse
	sent := r.quorum.stamp()
	if send(voter.ID, to, heartbeat, &answer) != nil || r.checkSender(voter.ID, to, answer.RPCHeader) != nil {
		return false
	}
	return r.quorum.noteAnswer(voter.ID, term, sent, &answer)
}

func (e *extraHeartbeats) reserve(id raft.ServerID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.inFlight[id] == maxExtraHeartbeats {
		return false
	}
	e.inFlight[id]++
	return true
}

func (e *extraHeartbeats) release(id raft.ServerID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.inFlight[id]--
	if e.inFlight[id] == 0 {
		delete(e.inFlight, id)
	}
}
