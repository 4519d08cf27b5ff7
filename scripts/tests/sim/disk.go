package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

var errCrashed = errors.New("the machine has crashed")

// A real node flushes so often to store a term or half a vote, and to finish a snapshot.
const settingFlushes, snapshotFlushes = 2, 6

// disk is what outlives a crash of its node: log, votes and snapshots. A write takes
// time, and one that is under way at a crash is kept, or lost whole or from some point on.
// As in the journal, deleted entries can be back after a crash.
type disk struct {
	mu        sync.Mutex // guards what follows
	logs      *raft.InmemStore
	rng       *rand.Rand
	boot      int // counts crashes: what an earlier boot still writes goes nowhere
	each      time.Duration
	hang      chan struct{} // not nil: writes hang
	fileEnds  bool          // they hang where the journal would begin a new file
	hung      time.Time     // since when the first of them does
	torn      int           // appends that were under way at a crash
	snapshots []*snapshot   // newest last
	written   *written      // for the judge

	truncated []*raft.Log // the end of the log, deleted since the last append
	compacted []*raft.Log // its front, deleted last

	full           atomic.Bool // appends and snapshots fail
	noDescriptor   atomic.Bool // appends fail at once
	refusesVotes   atomic.Bool
	onWin          atomic.Pointer[func()] // called on Raft's main goroutine; nil: its node is not sick
	failedAppends  atomic.Int64
	stalledReaders atomic.Int32
}

func newDisk(rng *rand.Rand, w *written) *disk {
	return &disk{logs: raft.NewInmemStore(), rng: rng, written: w}
}

// sound says that the disk is not slow, hung or full, that no reader is stalled, and its node not sick.
func (d *disk) sound() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.each == 0 && d.hang == nil && !d.full.Load() && d.stalledReaders.Load() == 0 && !d.noDescriptor.Load() && d.onWin.Load() == nil
}

// crash loses what is under way.
func (d *disk) crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.boot++
	d.each = 0
	d.resumeLocked()
	if d.rng.IntN(2) == 0 {
		d.compacted = nil // their file was freed
	}
	first, _ := d.logs.FirstIndex()
	last, _ := d.logs.LastIndex()
	all := slices.Concat(d.compacted, d.entriesLocked(first, last), d.truncated)
	clearLog(d.logs)
	_ = d.logs.StoreLogs(all)
	d.forgetDeletedLocked()
}

func clearLog(logs *raft.InmemStore) {
	first, _ := logs.FirstIndex() // a store in memory does not fail
	if last, _ := logs.LastIndex(); last > 0 {
		_ = logs.DeleteRange(first, last)
	}
}

func (d *disk) forgetDeletedLocked() {
	d.compacted = nil
	d.truncated = nil
}

// entriesLocked returns what the log has of a range.
func (d *disk) entriesLocked(first, last uint64) (entries []*raft.Log) {
	for index := first; index <= last; index++ {
		if entry := new(raft.Log); d.logs.GetLog(index, entry) == nil {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (d *disk) slow(each time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.each = each
}

func (d *disk) stall() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hang == nil {
		d.hang, d.hung = make(chan struct{}), time.Time{}
		d.fileEnds = d.rng.IntN(2) == 0
	}
}

// tears is how many appends crashes have caught.
func (d *disk) tears() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.torn
}

// hangs is for how long a write to the log has been hanging.
func (d *disk) hangs() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hang == nil || d.hung.IsZero() {
		return 0
	}
	return time.Since(d.hung)
}

func (d *disk) resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resumeLocked()
}

func (d *disk) resumeLocked() {
	if d.hang != nil {
		close(d.hang)
		d.hang = nil
	}
}

// wipe empties the disk of a node that is down.
func (d *disk) wipe() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.logs, d.snapshots = raft.NewInmemStore(), nil
	d.forgetDeletedLocked()
}

// mount is the disk as one boot of a node sees it.
func (d *disk) mount() *mounted {
	d.mu.Lock()
	defer d.mu.Unlock()
	return &mounted{d: d, logs: d.logs, boot: d.boot}
}

// mounted is the log and stable store of one boot.
type mounted struct {
	d    *disk
	logs *raft.InmemStore
	boot int

	reserved position // the last entry that hasRoom has accepted; guarded by d.mu
}

// wait is for what a write to the log takes. crashed: and then the machine was gone.
func (m *mounted) wait() (crashed bool) {
	m.d.mu.Lock()
	if m.d.hang != nil && m.d.hung.IsZero() {
		m.d.hung = time.Now()
	}
	m.d.mu.Unlock()
	return m.waitUnwatched()
}

// waitUnwatched is wait for a snapshot, which no watchdog waits for.
func (m *mounted) waitUnwatched() (crashed bool) {
	d := m.d
	d.mu.Lock()
	hang, each := d.hang, d.each
	each += time.Duration(d.rng.IntN(300)) * time.Microsecond
	d.mu.Unlock()
	if hang != nil {
		<-hang
	}
	time.Sleep(each)
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.boot != m.boot
}

// hasRoom is false on a full disk, and during half of the stalls. A leader then waits for its write,
// as it does at the end of a journal file, and Raft takes no entries meanwhile.
func (m *mounted) hasRoom(entries []*raft.Log) bool {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	if m.d.full.Load() || m.d.noDescriptor.Load() || m.d.hang != nil && m.d.fileEnds {
		return false
	}
	if last := entries[len(entries)-1]; last.Index != 0 { // 0: a candidate only asks
		m.reserved = position{last.Index, last.Term}
	}
	return true
}

func (m *mounted) StoreLog(l *raft.Log) error { return m.StoreLogs([]*raft.Log{l}) }

func (m *mounted) StoreLogs(ls []*raft.Log) error {
	before := m.live()
	last, _ := m.logs.LastIndex()
	beginsAnew := last == 0 || ls[0].Index > last+1
	if before && !m.fits(ls) && m.failsAtOnce() {
		return m.storePart(ls, beginsAnew)
	}
	if !m.wait() {
		if !m.fits(ls) {
			return m.storePart(ls, beginsAnew)
		}
		m.store(ls, len(ls), beginsAnew)
		return nil
	}
	if before { // it was under way: some of it may have reached the disk
		m.d.mu.Lock()
		m.d.torn++
		n := m.d.rng.IntN(len(ls) + 1)
		latest := m.d.boot == m.boot+1
		m.d.mu.Unlock()
		if latest {
			m.store(ls, n, beginsAnew)
		}
	}
	return errCrashed
}

// store writes the first count entries of an append, in place of all from their index on. Like the
// journal, it first empties the log if they begin a new one.
func (m *mounted) store(ls []*raft.Log, count int, beginsAnew bool) {
	m.d.written.add(m.d.termAt(ls[0].Index-1), ls[:count])
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	last, _ := m.logs.LastIndex()
	switch {
	case beginsAnew:
		clearLog(m.logs)
		m.d.compacted = nil
	case count > 0 && ls[0].Index <= last:
		_ = m.logs.DeleteRange(ls[0].Index, last)
	}
	m.d.truncated = nil
	_ = m.logs.StoreLogs(ls[:count])
}

// flush waits for so many flushes. A write that a crash interrupts has sometimes reached the disk.
func (m *mounted) flush(count int, wait func() (crashed bool)) (written bool) {
	underWay := m.live()
	for range count {
		if wait() {
			m.d.mu.Lock()
			defer m.d.mu.Unlock()
			return underWay && m.d.boot == m.boot+1 && m.d.rng.IntN(2) == 0
		}
	}
	return true
}

func (m *mounted) live() bool {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	return m.d.boot == m.boot
}

func (m *mounted) DeleteRange(first, last uint64) error {
	if m.wait() {
		return errCrashed
	}
	d := m.d
	d.mu.Lock()
	defer d.mu.Unlock()
	deleted := d.entriesLocked(first, last)
	if len(deleted) == 0 {
		return nil
	}
	if end, _ := m.logs.LastIndex(); last >= end {
		d.truncated = append(deleted, d.truncated...)
	} else {
		d.compacted = deleted
	}
	return m.logs.DeleteRange(first, last)
}

func (m *mounted) FirstIndex() (uint64, error)          { return m.logs.FirstIndex() }
func (m *mounted) LastIndex() (uint64, error)           { return m.logs.LastIndex() }
func (m *mounted) GetLog(i uint64, l *raft.Log) error   { return m.logs.GetLog(i, l) }
func (m *mounted) Get(key []byte) ([]byte, error)       { return m.logs.Get(key) }
func (m *mounted) GetUint64(key []byte) (uint64, error) { return m.logs.GetUint64(key) }
func (m *mounted) Set(key, value []byte) error {
	if m.d.refusesVotes.Load() {
		return errNoRoom("votes")
	}
	return m.set(func() error { return m.logs.Set(key, value) })
}
func (m *mounted) SetUint64(key []byte, value uint64) error {
	return m.set(func() error { return m.logs.SetUint64(key, value) })
}

// set: Raft panics if a vote cannot be stored, and no longer matters after a crash.
func (m *mounted) set(write func() error) error {
	if !m.flush(settingFlushes, m.wait) {
		return nil
	}
	return write()
}

func (m *mounted) storedTerm() uint64 {
	term, _ := m.logs.GetUint64([]byte("CurrentTerm"))
	return term
}

// termAt is the term of an entry, by a snapshot or the log; 0: the disk has none there.
func (d *disk) termAt(index uint64) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.snapshots {
		if s.meta.Index == index {
			return s.meta.Term
		}
	}
	var l raft.Log
	_ = d.logs.GetLog(index, &l)
	return l.Term
}

// snapshot is one that was written whole.
type snapshot struct {
	meta    raft.SnapshotMeta
	data    []byte
	deleted bool
}

// Create begins a snapshot, which is there once it is closed.
func (m *mounted) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &sink{m: m, s: &snapshot{meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term, Configuration: c, ConfigurationIndex: cIndex,
	}}}, nil
}

func (m *mounted) List() (all []*raft.SnapshotMeta, err error) {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	for _, s := range slices.Backward(m.d.snapshots) {
		if meta := s.meta; !s.deleted {
			all = append(all, &meta)
		}
	}
	return all, nil
}

func (m *mounted) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m.d.mu.Lock()
	defer m.d.mu.Unlock()
	for _, s := range m.d.snapshots {
		if s.meta.ID == id && !s.deleted {
			meta := s.meta
			return &meta, io.NopCloser(bytes.NewReader(s.data)), nil
		}
	}
	return nil, nil, fmt.Errorf("no snapshot %s", id)
}

type sink struct {
	m      *mounted
	s      *snapshot
	closed bool
}

func (k *sink) ID() string    { return k.s.meta.ID }
func (k *sink) Cancel() error { return nil }

func (k *sink) Write(p []byte) (int, error) {
	if k.m.d.full.Load() {
		return 0, errNoRoom("snapshot")
	}
	k.s.data = append(k.s.data, p...)
	return len(p), nil
}

func (k *sink) Close() error {
	if k.closed {
		return nil
	}
	k.closed = true
	if !k.m.flush(snapshotFlushes, k.m.waitUnwatched) {
		return errCrashed
	}
	d := k.m.d
	d.mu.Lock()
	defer d.mu.Unlock()
	k.s.meta.Size = int64(len(k.s.data))
	d.snapshots = append(slices.DeleteFunc(d.snapshots, func(s *snapshot) bool { return s.meta.ID == k.s.meta.ID }), k.s)
	slices.SortFunc(d.snapshots, func(a, b *snapshot) int { return cmp.Compare(a.meta.Index, b.meta.Index) })
	if len(d.snapshots) > 2 {
		d.snapshots = d.snapshots[1:]
	}
	return nil
}
