package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/latency"
)

// follower is what this node, as leader, has observed of another node's progress and health. The Raft library has a
// similar record, but keeps it private.
type follower struct {
	heartbeatAnsweredAt time.Time          // when it last answered a heartbeat
	addr                raft.ServerAddress // the address to which Raft sent that heartbeat
	silent              bool               // the last heartbeat to it failed
	activeAt            time.Time          // when it last answered an append, or a piece of a snapshot was sent to it
	receivedAt          time.Time          // like activeAt, but not for a refused empty append or a snapshot's first pieces
	upToDateAt          time.Time          // when it last had all committed entries, apart from at most CaughtUp
	storeFailedAt       time.Time          // when it last could not store entries
	matched             uint64             // its log equals the leader's up to this index
	failures            int                // the number of consecutive appends that it has not answered

	unackedSince time.Time      // when its unacknowledged entries were first sent; zero if there are none
	appendTimes  latency.Recent // how long its last few acknowledgements of entries took, retries included

	heartbeatTimes latency.Floor // the quickest recent heartbeat; it needs no flush, so this is the round trip
	ordersAppends  bool          // it has announced that it can put overlapping appends in order
}

// noteHeartbeat records the follower's answer to a heartbeat that was sent to the address at.
func (f *follower) noteHeartbeat(at raft.ServerAddress, resp *raft.AppendEntriesResponse, took time.Duration) {
	f.heartbeatTimes.Add(took)
	f.ordersAppends = ordersAppends(resp)
	f.heartbeatAnsweredAt = time.Now()
	f.addr = at
	f.silent = false
}

// noteSending starts timing the acknowledgement of entries, unless earlier entries are still unacknowledged.
func (f *follower) noteSending() {
	if f.unackedSince.IsZero() {
		f.unackedSince = time.Now()
	}
}

// noteAnswer records the follower's answer to an append other than a heartbeat. The refusal of an empty append doesn't
// count as received: it doesn't show that large packets reach the follower.
func (f *follower) noteAnswer(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	f.failures, f.activeAt = 0, time.Now()
	if resp.Success || len(args.Entries) > 0 {
		f.receivedAt = f.activeAt
	}
	if couldNotStore(args, resp) {
		f.storeFailedAt = f.activeAt
	}
	if !resp.Success {
		return
	}
	if !f.unackedSince.IsZero() {
		f.appendTimes.Add(time.Since(f.unackedSince))
		f.unackedSince = time.Time{}
	}
	f.matched = args.PrevLogEntry + uint64(len(args.Entries))
	// The follower is up to date if the append carries a commit index, and the follower is close enough to that index.
	if args.LeaderCommitIndex > 0 && f.matched+CaughtUp >= args.LeaderCommitIndex {
		f.upToDateAt = f.activeAt
	}
}

// noteSnapshotPiece records that a piece of a snapshot is being sent, in a transfer that started at began. The first
// pieces only fill the sender's buffers, even if nothing arrives, so they don't count as received.
func (f *follower) noteSnapshotPiece(began time.Time) {
	f.activeAt = time.Now()
	if f.activeAt.Sub(began) >= longAttempt {
		f.receivedAt = f.activeAt
	}
}

// couldNotStore reports whether a follower refused an append because it could not store the entries, as with a full
// disk. The answer doesn't say so, but the other reasons for a refusal can be ruled out: a follower whose log doesn't
// match sets NoRetryBackoff, and a follower in a later term answers with that term.
func couldNotStore(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	return len(args.Entries) > 0 && !resp.Success && !resp.NoRetryBackoff && resp.Term == args.Term
}

// followers holds the follower records of one term. An answer from a later term discards them all. A deposed leader
// whose disk hangs may not notice that it was deposed, and without records it stops choosing followers to hand over to.
type followers struct {
	mu   sync.Mutex // guards all fields
	term uint64
	byID map[raft.ServerID]*follower
}

// update calls change on a follower's record, unless term is earlier than that of the records. A later term first
// discards all records. change must not block.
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

// get returns a copy of a follower's record, or the zero value if there is none.
func (fs *followers) get(id raft.ServerID) follower {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byID[id]; f != nil {
		return *f
	}
	return follower{}
}

// getInTerm is like get, but returns the zero value unless the records are of the given term.
func (fs *followers) getInTerm(id raft.ServerID, term uint64) follower {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byID[id]; f != nil && fs.term == term {
		return *f
	}
	return follower{}
}

// Matched returns the last index that a node has acknowledged to this leader in a term.
func (t *Transport) Matched(id raft.ServerID, term uint64) uint64 {
	return t.followers.getInTerm(id, term).matched
}

// IsSilent reports whether this leader's last heartbeat to a node in a term has failed.
func (t *Transport) IsSilent(id raft.ServerID, term uint64) bool {
	return t.followers.getInTerm(id, term).silent
}

// AppendTime returns how long a node usually takes to acknowledge entries: a round trip and a flush.
// It returns false if the node has acknowledged none in this term.
func (t *Transport) AppendTime(id raft.ServerID) (time.Duration, bool) {
	return t.followers.get(id).appendTimes.Median()
}

// Replicates reports whether, within the given time, the node has answered an append (even with a refusal) or has been
// sent a piece of a snapshot.
func (t *Transport) Replicates(id raft.ServerID, within time.Duration) bool {
	return time.Since(t.followers.get(id).activeAt) <= within
}

// Receives is like Replicates, but counts only what shows that data reaches the node. So it returns false for a node
// whose snapshots are all lost on the way.
func (t *Transport) Receives(id raft.ServerID, within time.Duration) bool {
	return time.Since(t.followers.get(id).receivedAt) <= within
}

// IsFull reports whether, within the given time, the node has been unable to store entries.
func (t *Transport) IsFull(id raft.ServerID, within time.Duration) bool {
	return time.Since(t.followers.get(id).storeFailedAt) <= within
}

// IsUpToDate reports whether, within the given time, the node has had all but at most CaughtUp committed entries.
func (t *Transport) IsUpToDate(id string, within time.Duration) bool {
	return time.Since(t.followers.get(raft.ServerID(id)).upToDateAt) <= within
}
