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
	// followersPoll is how often WaitDurable then checks what the followers have stored.
	followersPoll = 5 * time.Millisecond
	// maxUnwritten is how many entries may wait for the disk. hasRoom limits their bytes.
	maxUnwritten = 16384
)

// AsyncLog lets a leader's followers write an entry while the leader's own disk still
// does. Raft writes an entry first and sends it to the followers then. Here a leader's
// append returns at once and the write goes on in the background, so Raft counts this node
// among those that have the entry too early. Four rules keep that safe:
//
//   - The state machine applies an entry only once it is durable (WaitDurable): it is written
//     here, or a majority without this node has stored it. So no client, reader or watcher
//     learns of it before.
//   - The leader announces no commit beyond what is durable (CommitLimit).
//   - A change of the term waits for all writes: this node never votes, nor answers another
//     leader, with entries in its log that it may still lose. So does a snapshot.
//   - Only commands are written in the background, in a term that this node has proved to
//     lead. A change of the members takes effect as soon as Raft counts it as committed. It
//     waits for all writes, so the members do not change while an entry is unwritten.
//
// One write runs at a time. The entries that queue behind it share the next one.
//
// Raft has gone on by the time a background write fails, so a failure ends the process. An
// append that may find the disk full is therefore not done in the background.
type AsyncLog struct {
	raft.LogStore
	raft.StableStore
	hasRoom func([]*raft.Log) bool // false: the disk may be too full for these entries; called beside a write
	exit    func(why string)

	termChange sync.Mutex // held while the term changes, and during HandleHeartbeat

	mu         sync.RWMutex // guards what follows
	term       uint64       // as stored
	ledTerm    uint64       // in which this node leads; 0: none
	unwritten  []*raft.Log  // in index order, without a gap; never changed in place
	pending    *write       // of the first of them: in the background, or failed; nil: there are none
	replicated uint64       // a majority without this node has stored the log up to here
}

// write is an append in the background.
type write struct {
	logs  []*raft.Log
	began time.Time
	done  chan struct{}
	err   error // to be read once done is closed
}

func (w *write) first() uint64 { return w.logs[0].Index }

// endsWithin waits for the write, and returns false after the timeout.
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
	term, _ := stable.GetUint64([]byte(termKey)) // 0: not yet
	return &AsyncLog{LogStore: logs, StableStore: stable, hasRoom: hasRoom, exit: exit, term: term}
}

// Lead says that this node leads in a term, and is ready in it. It may be called late, and
// from any goroutine.
func (l *AsyncLog) Lead(term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term == l.term {
		l.ledTerm = term
	}
}

// StoreLogs is called by Raft's main goroutine alone.
func (l *AsyncLog) StoreLogs(logs []*raft.Log) error {
	// Behind a quick write it waits, so that Raft collects the next entries into one append.
	for w := l.blocking(math.MaxUint64); w != nil; w = l.blocking(math.MaxUint64) {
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
	err := l.LogStore.StoreLogs(logs)
	if err != nil && slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration }) {
		// Raft would go on with the new members in memory, though no log has them.
		l.exit("a change of the members cannot be written: " + err.Error())
	}
	return err
}

func (l *AsyncLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// enqueue has entries written in the background, or returns false if they may not be.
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

// beginWrite writes all unwritten entries in the background. The caller has the lock.
func (l *AsyncLog) beginWrite() {
	l.pending = &write{logs: slices.Clip(l.unwritten), began: time.Now(), done: make(chan struct{})}
	go l.write(l.pending)
}

func (l *AsyncLog) write(w *write) {
	defer close(w.done)
	w.err = l.LogStore.StoreLogs(w.logs)
	if w.err != nil {
		l.exit("the log cannot be written: " + w.err.Error())
		return // stays pending: it is in no log, and Raft believes that it is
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

// waitAll waits until no write is in the background.
func (l *AsyncLog) waitAll() error { return l.WaitWritten(math.MaxUint64) }

// blocking returns the write that an entry has to wait for next, or nil if the entry is written.
func (l *AsyncLog) blocking(index uint64) *write {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.pending == nil || index < l.pending.first() {
		return nil
	}
	return l.pending
}

// WaitWritten waits until this node's disk has an entry, if it is being written in the
// background. After an error it never will.
func (l *AsyncLog) WaitWritten(index uint64) error {
	for w := l.blocking(index); w != nil; w = l.blocking(index) {
		if err := w.wait(); err != nil {
			return err
		}
	}
	return nil
}

// WaitDurable waits until an entry that Raft counts as committed is on a majority's disks. That is
// so once it is written here. If this disk is slow, it is also enough that storedByFollowers
// returns true: a majority without this node has the entry, so this node may lose it.
func (l *AsyncLog) WaitDurable(index uint64, storedByFollowers func(index, term uint64) bool) error {
	for w := l.blocking(index); w != nil; w = l.blocking(index) {
		if w.isSlow() && storedByFollowers(index, w.logs[0].Term) {
			l.mu.Lock()
			l.replicated = max(l.replicated, index)
			l.mu.Unlock()
			return nil
		}
		if w.endsWithin(followersPoll) && w.failed() {
			return w.wait()
		}
	}
	return nil
}

// CommitLimit is the last index that this node may announce as committed.
func (l *AsyncLog) CommitLimit() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.pending == nil {
		return math.MaxUint64
	}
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

// SetUint64 begins a term or votes in one, once this node's log is what Raft takes it for.
// (After a failed write the process is about to end, and there is nothing left to wait
// for.) Raft's main goroutine calls it; a heartbeat may as well, with the stored term.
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
	l.ledTerm = 0
	if isTerm {
		l.term = value
	}
	l.mu.Unlock()
	return l.StableStore.SetUint64(key, value)
}

// DeleteRange waits if it is to delete what is being written. It also waits for the next entry, so
// that compaction, which runs beside appends, does not empty the log under a write.
func (l *AsyncLog) DeleteRange(first, last uint64) error {
	if err := l.WaitWritten(max(last, last+1)); err != nil {
		return err
	}
	return l.LogStore.DeleteRange(first, last)
}

func (l *AsyncLog) GetLog(index uint64, entry *raft.Log) error {
	l.mu.RLock()
	if w := l.pending; w != nil && w.first() <= index && index-w.first() < uint64(len(l.unwritten)) {
		*entry = *l.unwritten[index-w.first()]
		l.mu.RUnlock()
		return nil
	}
	l.mu.RUnlock()
	return l.LogStore.GetLog(index, entry)
}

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

// snapshotsAfterLog begins a snapshot only once the log on disk reaches its index. The state of a
// leader with a slow disk can be ahead of that.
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
