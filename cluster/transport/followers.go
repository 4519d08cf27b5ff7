package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/latency"
)

// follower is what a leader has seen of another node. The library keeps its own record private.
type follower struct {
	heard    time.Time          // when it last answered a heartbeat,
	addr     raft.ServerAddress // and where
	silent   bool               // its last heartbeat has failed
	active   time.Time          // when it last answered an append, or took a piece of a snapshot
	received time.Time          // as active, but only if large packets may be reaching it
	upToDate time.Time          // when it last had all that was committed, but for CaughtUp entries
	refused  time.Time          // when it last could not store entries
	matched  uint64             // its log equals the leader's up to here
	failures int                // appends in a row without an answer

	sent    time.Time      // when the entries that it has yet to acknowledge were first sent; zero: none
	appends latency.Recent // how long it took to acknowledge entries, retries included

	heartbeats    latency.Floor // the round trip, without a flush
	ordersAppends bool          // see orderingAddress
}

func (f *follower) noteHeartbeat(at raft.ServerAddress, resp *raft.AppendEntriesResponse, took time.Duration) {
	f.heartbeats.Add(took)
	f.ordersAppends = ordersAppends(resp)
	f.heard = time.Now()
	f.addr = at
	f.silent = false
}

func (f *follower) noteSending() {
	if f.sent.IsZero() {
		f.sent = time.Now()
	}
}

func (f *follower) noteAnswer(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	f.failures, f.active = 0, time.Now()
	if resp.Success || len(args.Entries) > 0 {
		f.received = f.active
	}
	if couldNotStore(args, resp) {
		f.refused = f.active
	}
	if !resp.Success {
		return
	}
	if !f.sent.IsZero() {
		f.appends.Add(time.Since(f.sent))
		f.sent = time.Time{}
	}
	f.matched = args.PrevLogEntry + uint64(len(args.Entries))
	if args.LeaderCommitIndex > 0 && f.matched+CaughtUp >= args.LeaderCommitIndex {
		f.upToDate = f.active
	}
}

// noteSnapshotPiece notes that the network has taken a piece of a snapshot. The first pieces only
// fill the sender's buffers, even if none arrives.
func (f *follower) noteSnapshotPiece(began time.Time) {
	f.active = time.Now()
	if f.active.Sub(began) >= longAttempt {
		f.received = f.active
	}
}

// couldNotStore tells the refusal of a full disk from that of a log that does not match.
func couldNotStore(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	return len(args.Entries) > 0 && !resp.Success && !resp.NoRetryBackoff && resp.Term == args.Term
}

// followers are the records of one term. An answer from a later term voids them: a deposed leader
// whose disk hangs may not notice, and must not go on handing leadership over.
type followers struct {
	mu   sync.Mutex // guards all
	term uint64
	byID map[raft.ServerID]*follower
}

// update changes a follower's record, unless the news is of an earlier term. change must not block.
func (fs *followers) update(id raft.ServerID, term uint64, change func(*follower)) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if term < fs.term {
		return
	}
	if term > fs.term || fs.byID == nil {
		fs.term, fs.byID = term, map[raft.ServerID]*follower{}
	}
	if fs.byID[id] == nil {
		fs.byID[id] = new(follower)
	}
	change(fs.byID[id])
}

func (fs *followers) get(id raft.ServerID) follower {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byID[id]; f != nil {
		return *f
	}
	return follower{}
}

// getInTerm is get, but ignores the records of other terms.
func (fs *followers) getInTerm(id raft.ServerID, term uint64) follower {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byID[id]; f != nil && fs.term == term {
		return *f
	}
	return follower{}
}

// Matched is the last index that a node has acknowledged to this leader in a term.
func (t *Transport) Matched(id raft.ServerID, term uint64) uint64 {
	return t.followers.getInTerm(id, term).matched
}

// IsSilent says that this leader's last heartbeat to a node in a term has failed.
func (t *Transport) IsSilent(id raft.ServerID, term uint64) bool {
	return t.followers.getInTerm(id, term).silent
}

// AppendTime returns how long a node usually takes to acknowledge entries: a round trip and a flush.
// It returns false if the node has acknowledged none in this term.
func (t *Transport) AppendTime(id raft.ServerID) (time.Duration, bool) {
	return t.followers.get(id).appends.Median()
}

// Replicates says that the node has lately answered an append, even with a refusal, or is being sent a snapshot.
func (t *Transport) Replicates(id raft.ServerID, lately time.Duration) bool {
	return time.Since(t.followers.get(id).active) <= lately
}

// Receives is Replicates, but false for a node whose snapshots are all lost on the way.
func (t *Transport) Receives(id raft.ServerID, lately time.Duration) bool {
	return time.Since(t.followers.get(id).received) <= lately
}

// IsFull says that the node has lately been unable to store entries.
func (t *Transport) IsFull(id raft.ServerID, lately time.Duration) bool {
	return time.Since(t.followers.get(id).refused) <= lately
}

// IsUpToDate says that the node has lately had all that was committed.
func (t *Transport) IsUpToDate(id string, lately time.Duration) bool {
	return time.Since(t.followers.get(raft.ServerID(id)).upToDate) <= lately
}
