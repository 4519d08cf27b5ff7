package storage

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// slowWriteAfter is how long a background write may take before it counts as slow. From then on, new appends
	// are queued instead of waiting for it, and WaitDurable also accepts the followers' copies of an entry.
	slowWriteAfter = 50 * time.Millisecond
	// followersPoll is how often WaitDurable checks what the followers have stored, during a slow write.
	followersPoll = 5 * time.Millisecond
	// maxUnwritten is how many entries may wait for the disk. Their total size is limited too, by the disk space that
	// is already allocated for the log.
	maxUnwritten = 16384
)

// AsyncLog wraps Raft's stores, so that a leader can replicate an entry while its own disk is still writing it.
//
// The Raft library writes an entry locally first, and sends it to the followers afterwards. With AsyncLog, a
// leader's append returns immediately, and the write continues in the background. So Raft counts this node towards
// the entry's majority too early, and may consider an entry committed that is not yet durable, that is, not yet on
// a majority's disks. Four rules keep that safe:
//
//   - The state machine applies an entry only once it is durable (WaitDurable): either this node has written it,
//     or a majority without this node has stored it. No client, reader or watcher learns of it earlier.
//   - The commit index that the leader sends to its followers never exceeds the last durable entry (CommitLimit).
//   - A change of the term waits for all background writes. So this node never votes, or answers another leader,
//     with entries in its log that it may still lose. A snapshot waits for the writes of its entries, too.
//   - Only commands for the state machine are written in the background, and only in a term in which this node has
//     proved to be the leader (Lead). A membership change is written synchronously, because it takes effect as soon as
//     Raft counts it as committed. It also waits for all background writes, so that the members never change while an
//     entry is unwritten.
//
// One write runs at a time. Entries that are queued meanwhile are written together by the next write.
//
// When a background write fails, Raft has already been told that it succeeded, so the process exits. For that
// reason, an append that might find the disk full is never done in the background.
type AsyncLog struct {
	raft.LogStore
	raft.StableStore
	// hasRoom reports whether the entries are sure to fit on the disk. It is called concurrently with writes.
	hasRoom func([]*raft.Log) bool
	exit    func(why string) // exits the process

	termChange sync.Mutex // held while the term changes; HandleHeartbeat holds it to keep the term from changing

	mu         sync.RWMutex // guards the fields below
	term       uint64       // the current term, as in the stable store
	ledTerm    uint64       // the term in which this node is the leader, or 0
	unwritten  []*raft.Log  // entries not yet on disk, in index order, without gaps; never modified in place
	pending    *write       // the write in progress, or the one that failed; nil if all entries are written
	replicated uint64       // a majority without this node has stored the log up to this index
}

// write is one append to the underlying store, which runs in the background.
type write struct {
	logs  []*raft.Log
	began time.Time
	done  chan struct{}
	err   error // to be read once done is closed
}

// first returns the index of the write's first entry.
func (w *write) first() uint64 { return w.logs[0].Index }

// endsWithin waits for the write to end, and reports whether it did so within the timeout.
func (w *write) endsWithin(timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-w.done:
		return true
	case <-timer.C:
		return false
	}
}

// isSlow reports whether the write takes longer than slowWriteAfter. It blocks until that is known.
func (w *write) isSlow() bool { return !w.endsWithin(slowWriteAfter - time.Since(w.began)) }

// failed reports whether the write has already ended with an error. It does not block.
func (w *write) failed() bool {
	select {
	case <-w.done:
		return w.err != nil
	default:
		return false
	}
}

// wait waits for the write, and returns its error.
func (w *write) wait() error {
	<-w.done
	if w.err != nil {
		return fmt.Errorf("entry %d is not in this node's log: %w", w.first(), w.err)
	}
	return nil
}

func newAsyncLog(logs raft.LogStore, stable raft.StableStore, hasRoom func([]*raft.Log) bool, exit func(string)) *AsyncLog {
	term, _ := stable.GetUint64([]byte(termKey)) // 0 if no term is stored
	return &AsyncLog{LogStore: logs, StableStore: stable, hasRoom: hasRoom, exit: exit, term: term}
}

// Lead allows background writes in a term in which this node is the leader and is ready to serve. It may be called
// from any goroutine. A late call, after the term has changed, does nothing.
func (l *AsyncLog) Lead(term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term == l.term {
		l.ledTerm = term
	}
}

// StoreLogs appends entries: in the background if that is allowed, and otherwise synchronously, after all
// background writes. Only Raft's main goroutine calls it.
func (l *AsyncLog) StoreLogs(logs []*raft.Log) error {
	// If a background write is running, wait for it, so that Raft collects more entries for its next append. Only if
	// that write is slow, queue the entries behind it. writeToAwait(math.MaxUint64) returns the running write.
	for w := l.writeToAwait(math.MaxUint64); w != nil; w = l.writeToAwait(math.MaxUint64) {
		if w.isSlow() && l.enqueue(logs) {
			return nil
		}
		if err := w.wait(); err != nil {
			return err
		}
	}
	if l.enqueue(logs) {
		return nil
	}
	// A background write is not allowed for these entries, so write them now.
	err := l.LogStore.StoreLogs(logs)
	if err != nil && slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration }) {
		// Raft would continue with the new members in memory, though no log contains the change.
		l.exit("a change of the members cannot be written: " + err.Error())
	}
	return err
}

func (l *AsyncLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// enqueue queues entries for a background write. It returns false, and queues nothing, if they must be written
// synchronously.
func (l *AsyncLog) enqueue(logs []*raft.Log) bool {
	if !l.mayWriteInBackground(logs) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pending != nil && l.pending.failed() {
		return false
	}
	queue := l.unwritten
	for _, entry := range logs {
		copied := *entry // queue a copy, because the original is part of Raft's record of the proposal
		queue = append(queue, &copied)
	}
	if len(queue) > maxUnwritten || !l.hasRoom(queue) {
		return false
	}
	l.unwritten = queue
	if l.pending == nil {
		l.beginWrite()
	}
	return true
}

// beginWrite starts a background write of all unwritten entries. The caller holds mu.
func (l *AsyncLog) beginWrite() {
	l.pending = &write{logs: slices.Clip(l.unwritten), began: time.Now(), done: make(chan struct{})}
	go l.write(l.pending)
}

// write performs a background write, and then starts the next one if more entries have been queued.
func (l *AsyncLog) write(w *write) {
	defer close(w.done)
	w.err = l.LogStore.StoreLogs(w.logs)
	if w.err != nil {
		l.exit("the log cannot be written: " + w.err.Error())
		return // w stays pending, because Raft believes that its entries are in the log
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unwritten = slices.Clone(l.unwritten[len(w.logs):])
	l.pending = nil
	if len(l.unwritten) > 0 {
		l.beginWrite()
	}
}

// mayWriteInBackground reports whether all the entries are commands of the term in which this node is the leader.
func (l *AsyncLog) mayWriteInBackground(logs []*raft.Log) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, entry := range logs {
		if entry.Type != raft.LogCommand || entry.Term != l.ledTerm {
			return false
		}
	}
	return len(logs) > 0
}

// waitAll waits until all background writes have finished, or one has failed.
func (l *AsyncLog) waitAll() error { return l.WaitWritten(math.MaxUint64) }

// writeToAwait returns the write that a caller must wait for before the entry at index can be on disk. It returns nil
// if that entry is already on disk, or no write is pending.
func (l *AsyncLog) writeToAwait(index uint64) *write {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.pending == nil || index < l.pending.first() {
		return nil
	}
	return l.pending
}

// WaitWritten waits for the background writes of all entries up to index. An error means that a write has failed, so
// the entry at index will never be written on this node.
func (l *AsyncLog) WaitWritten(index uint64) error {
	for w := l.writeToAwait(index); w != nil; w = l.writeToAwait(index) {
		if err := w.wait(); err != nil {
			return err
		}
	}
	return nil
}

// WaitDurable waits until an entry that Raft counts as committed is really on a majority's disks. Normally, that
// is when this node has written it. If the local write is slow, WaitDurable also returns once storedByFollowers
// reports that a majority without this node has the entry, because the local copy is then not needed.
func (l *AsyncLog) WaitDurable(index uint64, storedByFollowers func(index, term uint64) bool) error {
	for w := l.writeToAwait(index); w != nil; w = l.writeToAwait(index) {
		if w.isSlow() && storedByFollowers(index, w.logs[0].Term) {
			l.mu.Lock()
			l.replicated = max(l.replicated, index)
			l.mu.Unlock()
			return nil
		}
		// Wait briefly for the local write, and return its error if it fails. Otherwise check again.
		if w.endsWithin(followersPoll) && w.failed() {
			return w.wait()
		}
	}
	return nil
}

// CommitLimit returns the highest index that this node may advertise as committed. It returns math.MaxUint64 if no
// write is pending.
func (l *AsyncLog) CommitLimit() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.pending == nil {
		return math.MaxUint64
	}
	// An entry is durable if it is before the pending write, or if a majority without this node has stored it.
	return max(l.pending.first()-1, l.replicated)
}

func (l *AsyncLog) storedTerm() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.term
}

// HandleHeartbeat lets a heartbeat of the given term bypass Raft's main goroutine, if that is safe. It then calls
// handle, which processes the heartbeat, and returns true. Otherwise it returns false.
//
// It is safe if this node is a follower in that same term, and no change of the term is in progress. The heartbeat
// then only updates the time of the last contact with the leader.
func (l *AsyncLog) HandleHeartbeat(term uint64, isFollower func() bool, handle func()) bool {
	if !l.termChange.TryLock() {
		return false
	}
	defer l.termChange.Unlock()
	if term != l.storedTerm() || !isFollower() {
		return false
	}
	handle()
	return true
}

// SetUint64 stores a new term, or the term of a vote. It first waits for all background writes, so that the disk
// has every entry that Raft believes to be in the log. It ignores a failed write, because the process is then
// about to exit.
//
// Raft's main goroutine calls SetUint64. A heartbeat handler may call it too, but only with the term that is
// already stored.
func (l *AsyncLog) SetUint64(key []byte, value uint64) error {
	_ = l.waitAll()
	isTerm := string(key) == termKey
	if isTerm && value == l.storedTerm() {
		return nil
	}
	if isTerm {
		l.termChange.Lock()
		defer l.termChange.Unlock()
	}
	l.mu.Lock()
	l.ledTerm = 0 // a new term or a vote ends the background writes, until Lead is called again
	if isTerm {
		l.term = value
	}
	l.mu.Unlock()
	return l.StableStore.SetUint64(key, value)
}

// DeleteRange deletes entries, after waiting until they are written. It also waits for the write of entry last+1,
// so that compaction, which runs concurrently with appends, does not empty the log during a write.
func (l *AsyncLog) DeleteRange(first, last uint64) error {
	if err := l.WaitWritten(max(last, last+1)); err != nil { // max guards against overflow
		return err
	}
	return l.LogStore.DeleteRange(first, last)
}

// GetLog reads an entry. Like FirstIndex and LastIndex, it treats unwritten entries as part of the log.
func (l *AsyncLog) GetLog(index uint64, entry *raft.Log) error {
	l.mu.RLock()
	// If the entry is among the unwritten ones, return it from memory. l.unwritten begins at index w.first().
	if w := l.pending; w != nil && w.first() <= index && index-w.first() < uint64(len(l.unwritten)) {
		*entry = *l.unwritten[index-w.first()]
		l.mu.RUnlock()
		return nil
	}
	l.mu.RUnlock()
	return l.LogStore.GetLog(index, entry)
}

// FirstIndex returns the first index on disk. If the log on disk is empty, it returns the first unwritten index, or 0
// if there is none.
func (l *AsyncLog) FirstIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock() // so that a pending write does not end in between
	if first, err := l.LogStore.FirstIndex(); err != nil || first != 0 || l.pending == nil {
		return first, err
	}
	return l.pending.first(), nil
}

func (l *AsyncLog) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.pending != nil {
		return l.unwritten[len(l.unwritten)-1].Index, nil
	}
	return l.LogStore.LastIndex()
}

// snapshotsAfterLog wraps a snapshot store, and delays each new snapshot until the log on disk reaches the
// snapshot's index. On a leader with a slow disk, the state machine can be ahead of the log on disk.
type snapshotsAfterLog struct {
	raft.SnapshotStore
	log *AsyncLog
}

func (s snapshotsAfterLog) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	if err := s.log.WaitWritten(index); err != nil {
		return nil, err
	}
	return s.SnapshotStore.Create(version, index, term, c, cIndex, trans)
}
