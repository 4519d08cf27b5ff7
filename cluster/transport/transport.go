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
	// ID and Addr are what the others know it by. Without Addr, the network's own counts.
	ID   raft.ServerID
	Addr raft.ServerAddress
	// Now is the wall clock.
	Now func() time.Time
	// CommitLimit is the last index that may be announced as committed.
	CommitLimit func() uint64
	// HandleHeartbeat runs handle, on any goroutine, if the heartbeat of this term changes nothing
	// but the time of the last contact. False: it has not run it.
	HandleHeartbeat func(term uint64, handle func()) bool
	// Leads says that this node leads in a term, and that the other one is a member.
	Leads func(term uint64, other raft.ServerID) bool
	// Raft returns this node's Raft, or nil while that starts. Without it, incoming messages are not adjusted.
	Raft func() *raft.Raft
	// Identity tells members from copies of their data; nil: whoever has an id is that member.
	Identity Identity
	// SnapshotIdle is how long an incoming snapshot may deliver no data; 0: for ever.
	SnapshotIdle time.Duration
	// RefusesHandOver reports whether this node must not take over when its leader tells it to; nil: it may.
	RefusesHandOver func() bool
	// OutOfRoom reports whether the log can't take another entry; nil: it always can.
	OutOfRoom func() bool
}

func (n Node) runningRaft() *raft.Raft {
	if n.Raft == nil {
		return nil
	}
	return n.Raft()
}

// currentTerm is 0 while Raft starts.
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
	// reportedFailures is how many failed appends in a row Raft gets to see, and logs.
	reportedFailures = 3
	// patientAttempts is how often an append may time out before it counts as failed. That outlasts the
	// default bound of a flush, and grows with the election timeout. Longer flushes only make a follower fall behind.
	patientAttempts = 3
	// longAttempt tells an append that has timed out from one that was refused.
	longAttempt = 500 * time.Millisecond
	// retryPause replaces Raft's backoff.
	retryPause = 100 * time.Millisecond
	// messageBytes limits the entries of one message, which has to arrive within a fixed timeout.
	messageBytes = 2 << 20
)

// ErrResigned is the error of the messages that Resign suppresses.
var ErrResigned = errors.New("this node has resigned as leader")

var errOutOfRoom = errors.New("this node stands in no election until its disk has room")

// Transport is the transport that Raft is given.
//
// It sends followers what they lack as soon as they can take it. Raft doubles its pause after
// each failure in a row, up to ten seconds, and a node that has recovered would be of no use
// until that is over. So Raft sees only the first few failures, and the transport does the retries.
type Transport struct {
	Network
	ctx       context.Context
	node      Node
	router    *router
	followers followers
	receiver  *receiver
	extra     *extraHeartbeats
	resigned  atomic.Pointer[resignation]
}

type resignation struct {
	term         uint64
	abstainUntil time.Time
}

// New makes the transport of a node. Its work ends with ctx.
func New(ctx context.Context, network Network, n Node) *Transport {
	router := newRouter(network, n)
	checked := termLimiter{router, n.Now}
	limited := commitLimiter{checked, n.CommitLimit}
	standing := newCandidacy(voteRetrier{limited, ctx, n})
	t := &Transport{Network: standing, ctx: ctx, node: n, router: router, receiver: newReceiver(router, standing, n)}
	t.resigned.Store(new(resignation))
	router.copies.pause = t.pause
	t.extra = &extraHeartbeats{router: router, maySend: t.maySend, wake: make(chan struct{}, 1), inFlight: map[raft.ServerID]int{}}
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

// Resign ends this node's leadership of a term, even if Raft's main goroutine is stuck: it stops
// the heartbeats, so the others elect a leader. The node stands in no election for abstain.
func (t *Transport) Resign(term uint64, abstain time.Duration) {
	t.resigned.Store(&resignation{term, time.Now().Add(abstain)})
}

func (t *Transport) hasResigned(term uint64) bool { return term != 0 && t.resigned.Load().term == term }

func (t *Transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if r := t.resigned.Load(); args.Term > r.term && time.Now().Before(r.abstainUntil) {
		return ErrResigned
	}
	if t.node.OutOfRoom != nil && t.node.OutOfRoom() {
		return errOutOfRoom
	}
	return t.Network.RequestPreVote(id, to, args, resp)
}

func (t *Transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.maySend(args.Term); err != nil {
		return err
	}
	if heartbeat := args.PrevLogEntry == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0; heartbeat {
		return t.sendHeartbeat(id, to, args, resp)
	}
	return appendInParts(t.replicate, id, to, args, resp)
}

type appendFunc func(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error

// appendInParts sends a large append as several messages, one after the other.
func appendInParts(send appendFunc, id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	for rest := *args; ; {
		part := rest
		part.Entries = firstMessage(rest.Entries)
		if err := send(id, to, &part, resp); err != nil || !resp.Success || len(part.Entries) == len(rest.Entries) {
			return err
		}
		last := part.Entries[len(part.Entries)-1]
		rest.PrevLogEntry, rest.PrevLogTerm, rest.Entries = last.Index, last.Term, rest.Entries[len(part.Entries):]
	}
}

func (t *Transport) sendHeartbeat(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	began := time.Now()
	if err := t.Network.AppendEntries(id, to, args, resp); err != nil {
		t.followers.update(id, args.Term, func(f *follower) { f.silent = true })
		return err
	}
	t.followers.update(id, max(args.Term, resp.Term), func(f *follower) { f.noteHeartbeat(to, resp, time.Since(began)) })
	return nil
}

// firstMessage returns the entries that fit into one message, and at least one.
func firstMessage(entries []*raft.Log) []*raft.Log {
	size := 0
	for i, e := range entries {
		if size += len(e.Data); size > messageBytes && i > 0 {
			return entries[:i]
		}
	}
	return entries
}

// replicate sends one message of entries.
func (t *Transport) replicate(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if len(args.Entries) > 0 {
		t.followers.update(id, args.Term, (*follower).noteSending)
	}
	for {
		began := time.Now()
		err := t.appendPatiently(id, to, args, resp)
		if err == nil {
			break
		}
		t.followers.update(id, args.Term, func(f *follower) { f.failures++ })
		failed := time.Now()
		t.awaitContact(id, args.Term, began)
		wasAway := time.Since(failed) > retryPause // it may have restarted, and needs the present commit index
		if f := t.followers.get(id); wasAway || f.failures <= reportedFailures || f.addr != to || !t.pause(id, args.Term, retryPause) {
			return err
		}
	}
	t.followers.update(id, max(args.Term, resp.Term), func(f *follower) { f.noteAnswer(args, resp) })
	if couldNotStore(args, resp) {
		resp.NoRetryBackoff = t.pause(id, args.Term, retryPause)
	}
	return nil
}

// appendPatiently repeats an append that has timed out at a node that answers heartbeats: its flush
// may take longer than the timeout. Raft would repeat it with further entries, which need another
// flush, so none would ever be acknowledged.
func (t *Transport) appendPatiently(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	for attempt := 1; ; attempt++ {
		began := time.Now()
		err := t.Network.AppendEntries(id, to, args, resp)
		if err == nil || attempt == patientAttempts || time.Since(began) < longAttempt {
			return err
		}
		f := t.followers.get(id)
		if time.Since(f.heard) > longAttempt || f.addr != to || t.hasResigned(args.Term) || !t.node.Leads(args.Term, id) {
			return err
		}
		args = withoutOverlapNote(args) // the repetition has to wait for that flush
	}
}

// InstallSnapshot first asks whether the node still needs the snapshot. A slow disk can take longer
// than the network's timeout to store one, and Raft would then send it again for ever.
func (t *Transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.maySend(args.Term); err != nil {
		return err
	}
	// appendAfter builds an empty append that succeeds only if the node has the log up to the snapshot's end.
	var check raft.AppendEntriesResponse
	if err := t.replicate(id, to, appendAfter(args), &check); err != nil {
		return err
	}
	if check.Success || check.Term > args.Term { // the node needs no snapshot, or this leader has been deposed
		resp.Success = check.Success
		resp.Term = check.Term
		return nil
	}
	began := time.Now()
	sending := func() error {
		if t.hasResigned(args.Term) || !t.node.Leads(args.Term, id) {
			return raft.ErrLeadershipLost // the receiver cannot vote while a snapshot trickles in
		}
		t.followers.update(id, args.Term, func(f *follower) { f.noteSnapshotPiece(began) })
		return nil
	}
	err := t.Network.InstallSnapshot(id, to, args, resp, notifyingReader{data, sending})
	if err != nil {
		t.awaitContact(id, args.Term, began)
	}
	return err
}

type notifyingReader struct {
	io.Reader
	notify func() error // an error ends the reading
}

func (r notifyingReader) Read(b []byte) (int, error) {
	if err := r.notify(); err != nil {
		return 0, err
	}
	return r.Reader.Read(b)
}

// awaitContact waits until a heartbeat has been answered since then, or there is no reason to
// wait any more.
func (t *Transport) awaitContact(id raft.ServerID, term uint64, since time.Time) {
	for !t.followers.get(id).heard.After(since) && t.pause(id, term, pollEvery) {
	}
}

// pause waits, unless this node no longer replicates to the other in this term.
func (t *Transport) pause(id raft.ServerID, term uint64, d time.Duration) (waited bool) {
	return !t.hasResigned(term) && t.node.Leads(term, id) && await.Sleep(t.ctx, d)
}

// commitLimiter announces no commit beyond what is on a majority's disks (see
// storage.AsyncLog).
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
