package transport

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/go-metrics"
	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// This file confirms for linearizable reads that this node still leads. A read asks the quorum (quorum.go) for a
// "confirmation". That succeeds once a majority of the voters has accepted appends that were sent after the read asked,
// and it fails if this node stops leading. Here, "rounds" of extra heartbeats, one to each other voter, make the
// voters' answers come sooner.

const (
	// roundsPerTrip is how many rounds of extra heartbeats start within one round trip on a slow network.
	roundsPerTrip = 4
	// minRoundGap is the least time that an unanswered round gets before the next one starts. On a fast network, rounds
	// therefore don't overlap: there it saves more time if many reads share one round.
	minRoundGap = 5 * time.Millisecond
	// maxRoundGap caps the time between rounds, and thus how long waiting reads take to learn that the term is over.
	maxRoundGap = 100 * time.Millisecond
	// maxExtraHeartbeats is how many may be in flight to one voter. Each takes a connection.
	maxExtraHeartbeats = roundsPerTrip + 2
)

// ConfirmLeader returns nil once it is certain that this node, which was elected in the given term, had no successor at
// the time of the call. That takes about one round trip.
//
// It replaces Raft's VerifyLeader, which counts non-voters, and counts answers to messages sent before the call.
func (t *Transport) ConfirmLeader(ctx context.Context, term uint64) error {
	metrics.IncrCounter([]string{"raft", "verify_leader"}, 1) // a published metric, which VerifyLeader would increment
	confirmation := t.router.quorum.requestConfirmation(term)
	await.Signal(t.extra.wake)
	select {
	case <-confirmation.done:
		return confirmation.err
	case <-ctx.Done():
		return ctx.Err()
	case <-t.ctx.Done():
		return raft.ErrRaftShutdown
	}
}

// extraHeartbeats sends heartbeats in addition to Raft's, so that a confirmation need not wait for Raft's next
// messages. Raft's messages count for the confirmation too, so an extra heartbeat that fails or is skipped needs no retry.
type extraHeartbeats struct {
	router       *router                 // the lowest sending layer, which also has the quorum
	checkMaySend func(term uint64) error // the Transport's method
	wake         chan struct{}           // signalled when a confirmation is waiting; has a buffer of one

	mu       sync.Mutex            // guards inFlight
	inFlight map[raft.ServerID]int // the number of unanswered extra heartbeats to each voter
}

// run sends one round for the newest waiting confirmation, which also serves all older ones. It then waits until
// that confirmation is decided or the next round is due, and repeats until ctx is done.
func (e *extraHeartbeats) run(ctx context.Context) {
	var lastServed *confirmation
	for ctx.Err() == nil {
		newest, lastLatency := e.router.quorum.pending()
		if newest == nil {
			await.Next(ctx, e.wake)
			continue
		}
		if newest != lastServed && e.checkMaySend(newest.term) == nil {
			lastServed = newest
			e.sendRound(ctx, newest.term)
		}
		gap := min(max(lastLatency/roundsPerTrip, minRoundGap), maxRoundGap)
		select {
		case <-newest.done:
		case <-time.After(gap):
		case <-ctx.Done():
		}
	}
}

// sendRound sends a heartbeat to each other voter that has fewer than maxExtraHeartbeats in flight.
func (e *extraHeartbeats) sendRound(ctx context.Context, term uint64) {
	for _, voter := range e.router.node.voters(term) {
		if voter.ID == e.router.node.ID || !e.reserve(voter.ID) {
			continue
		}
		go func() { // returns within the network's timeout; a shutdown must not wait for that
			defer e.release(voter.ID)
			if !e.send(voter, term) {
				await.Sleep(ctx, retryPause) // keep the reservation, or every read would dial a node that is down
			}
		}()
	}
}

// send sends one extra heartbeat, and reports whether the answer counted towards the quorum.
func (e *extraHeartbeats) send(voter raft.Server, term uint64) (accepted bool) {
	r := e.router
	send := r.Network.AppendEntries
	if pooled, ok := r.Network.(pooledNetwork); ok { // over TCP, use other connections than Raft's own heartbeats
		send = pooled.sendExtraHeartbeat
	}
	to := r.currentAddress(voter.ID, voter.Address)
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: r.headerWith(nil), Term: term}
	var answer raft.AppendEntriesResponse
	sent := r.quorum.newStamp() // the answer counts only for reads that asked before it
	if send(voter.ID, to, heartbeat, &answer) != nil || r.checkAnsweredBy(voter.ID, to, answer.RPCHeader) != nil {
		return false
	}
	return r.quorum.noteAnswer(voter.ID, term, sent, &answer)
}

// reserve counts one more heartbeat as in flight to a voter. It returns false if the voter is at the limit.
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
