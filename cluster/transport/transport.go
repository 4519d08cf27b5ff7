package transport

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// Network carries the messages of Raft.
type Network interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// Node is what a Transport needs to know of its node.
type Node struct {
	// ID and Addr are this node's Raft id and advertised address. If Addr is empty, the network's address is used.
	ID   raft.ServerID
	Addr raft.ServerAddress
	// Now is the wall clock.
	Now func() time.Time
	// CommitLimit returns the highest index that may be announced as committed. A leader writes its log in the
	// background, so Raft may count an entry as committed before it is on a majority's disks.
	CommitLimit func() uint64
	// HandleHeartbeat decides whether a heartbeat of the given term may bypass Raft's main goroutine. It may if it
	// changes nothing but the time of the last contact: HandleHeartbeat then runs handle and returns true. Otherwise it
	// only returns false. It is called from any goroutine.
	HandleHeartbeat func(term uint64, handle func()) bool
	// Leads reports whether this node leads in the term, and the other node is a member.
	Leads func(term uint64, other raft.ServerID) bool
	// Raft returns this node's Raft, or nil while Raft starts. A real node always sets this field. If it is nil,
	// incoming messages are neither rewritten nor checked for being late.
	Raft func() *raft.Raft
	// Identity tells members from copies of their data. If it is nil, any process with a member's id is that member.
	Identity Identity
	// SnapshotIdle is how long an incoming snapshot may deliver no data. 0 means no limit.
	SnapshotIdle time.Duration
	// RefusesHandOver reports whether this node must refuse to take over from its leader. It may be nil.
	RefusesHandOver func() bool
}

// runningRaft returns this node's Raft, or nil if there is none yet.
func (n Node) runningRaft() *raft.Raft {
	if n.Raft == nil {
		return nil
	}
	return n.Raft()
}

// currentTerm returns Raft's term, or 0 while Raft starts.
func (n Node) currentTerm() uint64 {
	if r := n.runningRaft(); r != nil {
		return r.CurrentTerm()
	}
	return 0
}

// CaughtUp is how many entries a node may lack and still count as up to date.
const CaughtUp = 100

const (
	// pollEvery is how often a waiting goroutine checks its condition, such as whether an unreachable node is back.
	pollEvery = 10 * time.Millisecond
	// maxReportedFailures is how many failed appends in a row Raft gets to see, and logs.
	maxReportedFailures = 3
	// maxAttemptsOnTimeout is how often an append may time out before it counts as failed (see appendRetryingTimeouts).
	// Three timeouts together are longer than a flush may take by default, and they grow with the election timeout. A
	// follower whose flushes take even longer only falls behind.
	maxAttemptsOnTimeout = 3
	// longAttempt tells timeouts from other failures: an append that fails after at least this long counts as timed
	// out.
	longAttempt = 500 * time.Millisecond
	// retryPause is the fixed delay between retries, which replaces Raft's exponential backoff.
	retryPause = 100 * time.Millisecond
	// maxMessageBytes limits the size of the entries in one message, which has to arrive within a fixed timeout.
	maxMessageBytes = 2 << 20
)

// ErrResigned is the error of the messages that Resign suppresses.
var ErrResigned = errors.New("this node has resigned as leader")

// Transport is the raft.Transport that a node gives to Raft. It is the top sending layer, and owns the receiver.
//
// It sends followers what they lack as soon as they can take it. Raft doubles its backoff after each consecutive
// failure, up to ten seconds, and a node that has recovered would be useless until the backoff is over. So Raft sees
// only the first few failures, and the transport does the further retries itself.
type Transport struct {
	Network   // the lower sending layers
	ctx       context.Context
	node      Node
	router    *router                     // the lowest sending layer
	followers followers                   // what this node, as leader, has observed of each follower
	receiver  *receiver                   // checks incoming messages, and passes them to Raft
	extra     *extraHeartbeats            // sends the heartbeats that confirm leadership for reads
	resigned  atomic.Pointer[resignation] // never nil; its term is 0 until Resign is called
}

// A resignation records the latest call of Resign.
type resignation struct {
	term         uint64
	abstainUntil time.Time
}

// New returns the transport of a node. Its retries and extra heartbeats stop when ctx is done.
func New(ctx context.Context, network Network, n Node) *Transport {
	// The sending layers, from the bottom up. Each wraps the one before it.
	router := newRouter(network, n)                  // sends to a member's current address
	checked := termLimiter{router, n.Now}            // refuses answers with absurdly high terms
	limited := commitLimiter{checked, n.CommitLimit} // caps the announced commit index
	// These two layers serve this node when it stands for election: voteRetrier retries its vote requests, and the
	// candidacy tracks which votes it waits for.
	candidacy := newCandidacy(voteRetrier{limited, ctx, n})
	t := &Transport{Network: candidacy, ctx: ctx, node: n, router: router, receiver: newReceiver(router, candidacy, n)}
	t.resigned.Store(new(resignation))
	router.copies.sleepIfReplicating = t.sleepIfReplicating
	t.extra = &extraHeartbeats{router: router, checkMaySend: t.checkMaySend, wake: make(chan struct{}, 1), inFlight: map[raft.ServerID]int{}}
	go t.extra.run(ctx)
	go t.receiver.run(network)
	return t
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.receiver.inbox }

// SetHeartbeatHandler implements raft.Transport.
func (t *Transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.Network.SetHeartbeatHandler(func(rpc raft.RPC) { t.receiver.receiveHeartbeat(rpc, handle) })
}

// Close stops receiving, and closes the network.
func (t *Transport) Close() error {
	t.receiver.close()
	return t.Network.Close()
}

// Resign ends this node's leadership of a term, even if Raft's main goroutine is stuck: it stops the heartbeats, so the
// other nodes elect a new leader. For the duration abstain, this node does not stand for election.
func (t *Transport) Resign(term uint64, abstain time.Duration) {
	t.resigned.Store(&resignation{term, time.Now().Add(abstain)})
}

func (t *Transport) hasResigned(term uint64) bool { return term != 0 && t.resigned.Load().term == term }

// RequestPreVote fails without sending anything while this node abstains after Resign.
func (t *Transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if r := t.resigned.Load(); args.Term > r.term && time.Now().Before(r.abstainUntil) {
		return ErrResigned
	}
	return t.Network.RequestPreVote(id, to, args, resp)
}

// AppendEntries sends a heartbeat once, and any other append in parts and with retries.
func (t *Transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.checkMaySend(args.Term); err != nil {
		return err
	}
	if heartbeat := args.PrevLogEntry == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0; heartbeat {
		return t.sendHeartbeat(id, to, args, resp)
	}
	return appendInParts(t.replicate, id, to, args, resp)
}

type appendFunc func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error

// appendInParts sends a large append as several messages, one after the other. It stops at the first error or refusal.
func appendInParts(send appendFunc, id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	for rest := *args; ; {
		part := rest
		part.Entries = firstMessage(rest.Entries)
		if err := send(id, to, &part, resp); err != nil || !resp.Success || len(part.Entries) == len(rest.Entries) {
			return err
		}
		last := part.Entries[len(part.Entries)-1]
		// The next part continues after the last entry of this one.
		rest.PrevLogEntry, rest.PrevLogTerm, rest.Entries = last.Index, last.Term, rest.Entries[len(part.Entries):]
	}
}

// sendHeartbeat sends one heartbeat, and stores the result in the follower's record. An answer of a later term discards
// the records of all followers, because this node has then been deposed.
func (t *Transport) sendHeartbeat(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	began := time.Now()
	if err := t.Network.AppendEntries(id, to, args, resp); err != nil {
		t.followers.update(id, args.Term, func(f *follower) { f.silent = true })
		return err
	}
	t.followers.update(id, max(args.Term, resp.Term), func(f *follower) { f.noteHeartbeat(to, resp, time.Since(began)) })
	return nil
}

// firstMessage returns as many of the first entries as fit into one message, but at least one.
func firstMessage(entries []*raft.Log) []*raft.Log {
	size := 0
	for i, e := range entries {
		if size += len(e.Data); size > maxMessageBytes && i > 0 {
			return entries[:i]
		}
	}
	return entries
}

// replicate sends one append, and records the result for the follower. After a failure, it waits until the follower
// answers a heartbeat. It then either returns the error, so that Raft builds a new append, or retries by itself, so
// that Raft's backoff stops growing.
func (t *Transport) replicate(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if len(args.Entries) > 0 {
		t.followers.update(id, args.Term, (*follower).noteSending) // starts timing the acknowledgement
	}
	for {
		began := time.Now()
		err := t.appendRetryingTimeouts(id, to, args, resp)
		if err == nil {
			break
		}
		t.followers.update(id, args.Term, func(f *follower) { f.failures++ })
		failedAt := time.Now()
		t.awaitContact(id, args.Term, began)
		// A follower that was unreachable for a while may have restarted. It then needs a new append, with the current
		// commit index.
		wasAway := time.Since(failedAt) > retryPause
		// Raft gets the error if the follower was away, if this is one of the first failures, or if the follower's
		// address has changed.
		if f := t.followers.get(id); wasAway || f.failures <= maxReportedFailures || f.addr != to {
			return err
		}
		// Otherwise pause, and retry, unless this node no longer replicates to the follower.
		stillReplicating := t.sleepIfReplicating(id, args.Term, retryPause)
		if !stillReplicating {
			return err
		}
	}
	t.followers.update(id, max(args.Term, resp.Term), func(f *follower) { f.noteAnswer(args, resp) })
	if couldNotStore(args, resp) { // for example, the follower's disk is full
		// Wait briefly here, and tell Raft to skip its own backoff.
		resp.NoRetryBackoff = t.sleepIfReplicating(id, args.Term, retryPause)
	}
	return nil
}

// appendRetryingTimeouts sends an append, and resends it unchanged if it times out at a follower that still answers
// heartbeats: the follower's flush may take longer than the timeout. Raft would retry with additional entries, which
// need another flush, so no append would ever be acknowledged.
func (t *Transport) appendRetryingTimeouts(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	for attempt := 1; ; attempt++ {
		began := time.Now()
		err := t.Network.AppendEntries(id, to, args, resp)
		if err == nil || attempt == maxAttemptsOnTimeout || time.Since(began) < longAttempt {
			return err
		}
		f := t.followers.get(id)
		// Give up if the follower has not answered a heartbeat recently, if its address has changed, or if this node no
		// longer replicates to it.
		if time.Since(f.heartbeatAnsweredAt) > longAttempt || f.addr != to || t.hasResigned(args.Term) || !t.node.Leads(args.Term, id) {
			return err
		}
		// A follower that is busy with a flush refuses appends that are marked as overlapping. The retry must wait for
		// the flush instead, so it drops that mark.
		args = withoutOverlapNote(args)
	}
}

// InstallSnapshot sends a snapshot, but first asks whether the node still needs it. A slow disk can take longer than
// the network's timeout to store a snapshot, and Raft would then send it again for ever.
func (t *Transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.checkMaySend(args.Term); err != nil {
		return err
	}
	// This empty append succeeds only if the node has the log up to the snapshot's end.
	var check raft.AppendEntriesResponse
	if err := t.replicate(id, to, emptyAppendAfter(args), &check); err != nil {
		return err
	}
	if check.Success || check.Term > args.Term { // the node needs no snapshot, or this leader has been deposed
		resp.Success = check.Success
		resp.Term = check.Term
		return nil
	}
	began := time.Now()
	beforeEachPiece := func() error {
		if t.hasResigned(args.Term) || !t.node.Leads(args.Term, id) {
			return raft.ErrLeadershipLost // stop sending: the receiver cannot vote while a snapshot trickles in
		}
		t.followers.update(id, args.Term, func(f *follower) { f.noteSnapshotPiece(began) })
		return nil
	}
	err := t.Network.InstallSnapshot(id, to, args, resp, notifyingReader{data, beforeEachPiece})
	if err != nil {
		t.awaitContact(id, args.Term, began)
	}
	return err
}

// notifyingReader calls notify before each read.
type notifyingReader struct {
	io.Reader
	notify func() error // if it returns an error, the read fails with that error
}

func (r notifyingReader) Read(b []byte) (int, error) {
	if err := r.notify(); err != nil {
		return 0, err
	}
	return r.Reader.Read(b)
}

// awaitContact waits until the node has answered a heartbeat after the time since, or until this node no longer
// replicates to it.
func (t *Transport) awaitContact(id raft.ServerID, term uint64, since time.Time) {
	for !t.followers.get(id).heartbeatAnsweredAt.After(since) && t.sleepIfReplicating(id, term, pollEvery) {
	}
}

// sleepIfReplicating sleeps for d and returns true. It returns false without sleeping if this node no longer replicates
// to the node id in this term, and returns false early if the transport's context is done.
func (t *Transport) sleepIfReplicating(id raft.ServerID, term uint64, d time.Duration) (waited bool) {
	return !t.hasResigned(term) && t.node.Leads(term, id) && await.Sleep(t.ctx, d)
}

// commitLimiter is the sending layer that caps the commit index in appends, so that followers learn only of commits
// that are on a majority's disks (see storage.AsyncLog).
type commitLimiter struct {
	Network
	limit func() uint64
}

func (t commitLimiter) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if limit := t.limit(); args.LeaderCommitIndex > limit {
		limited := *args
		limited.LeaderCommitIndex = limit
		args = &limited
	}
	return t.Network.AppendEntries(id, to, args, resp)
}
