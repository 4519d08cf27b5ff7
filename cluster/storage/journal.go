package storage

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

const (
	// journalBytes is the size of each journal file.
	journalBytes = 8 << 20
	// newestBytes of entries stay in memory: followers apply them, and the leader sends them on.
	newestBytes = 2 << 20
	// spareFiles are kept to be used again.
	spareFiles = 8
)

// journal is Raft's log. Its entries are in files of a fixed size, one behind the other. An append is
// durable after one write and one flush. A file whose entries all were deleted is used again, or removed.
//
// A list in raft.db says which files count, and in which order. At the next start, an entry replaces all
// earlier ones with its index or a higher one. So deleting the end of the log writes nothing. After a
// crash, deleted entries may be back at either end, but there is never a gap.
//
// It is our own, because raft-boltdb flushes twice per append, and hashicorp/raft-wal (v0.4.1) is no faster
// and needs almost as much code around it. Alone, raft-wal refuses all appends after a full disk or some
// crashes, silently drops acknowledged entries behind damage in its newest file, and replaces a lost file
// with an empty one. Writes go through the page cache: direct I/O is no faster, once the files are reused.
//
// StoreLogs has one caller at a time. The other methods may be called from any goroutine,
// but not after close.
type journal struct {
	files         journalFiles
	fileBytes     int64 // of each
	disk          *disk
	appendSeconds prometheus.Observer // may be nil
	progress      func()              // called when the disk has done a part of a write
	buf           []byte              // of the next record
	room          atomic.Int64        // bytes left in the active file after the last append

	filesMu sync.Mutex // guards what follows: which files there are
	list    []*journalFile
	spare   []*journalFile

	making     sync.WaitGroup // files, in the background
	background func(func())   // making.Go, but in a test that needs an order

	mu         sync.RWMutex // guards what follows
	byID       []*journalFile
	active     *journalFile // takes the entries
	last       *journalFile // of the list; it is empty unless it is the active one
	first      uint64       // index of places[0]
	places     []place
	newest     []*raft.Log // the last ones
	newestSize int
}

// readJournal reads where the entries are, and changes nothing.
func readJournal(files journalFiles, fileBytes int64) (*journal, error) {
	j := &journal{files: files, fileBytes: fileBytes, progress: func() {}}
	j.background = j.making.Go
	list, err := files.list()
	if err != nil {
		return nil, fmt.Errorf("read the list of the journal's files: %w", err)
	}
	for _, l := range list {
		f := &journalFile{id: l.id, size: j.fileBytes}
		if f.f, err = files.open(l.id); err != nil {
			return nil, errors.Join(err, j.close())
		}
		j.add(f)
		if err := f.replay(l.generation, j.replayEntry); err != nil {
			return nil, errors.Join(fmt.Errorf("%s: %w", journalName(l.id), err), j.close())
		}
		if f.records > 1 || j.active == nil { // it has more than the first record
			j.active = f
		}
	}
	if err := j.checkEarlierTails(); err != nil {
		return nil, errors.Join(err, j.close())
	}
	return j, nil
}

// replayEntry notes an entry in the files.
func (j *journal) replayEntry(index uint64, p place) error {
	if len(j.places) > 0 && !j.follows(index) {
		return fmt.Errorf("%w: entry %d follows entry %d", errDamaged, index, j.first+uint64(len(j.places))-1)
	}
	j.setPlace(index, p)
	return nil
}

// setPlace notes where an entry is. It replaces all from its index on.
func (j *journal) setPlace(index uint64, p place) {
	j.truncate(index)
	if len(j.places) == 0 {
		j.first = index
	}
	j.places = append(j.places, p)
}

// truncate forgets the entries from an index on.
func (j *journal) truncate(index uint64) {
	if keep := max(index, j.first) - j.first; keep < uint64(len(j.places)) {
		j.keepNewest(0, max(0, len(j.newest)-len(j.places)+int(keep)))
		j.places = j.places[:keep]
	}
}

// keepNewest keeps only a part of the entries in memory.
func (j *journal) keepNewest(from, to int) {
	for _, gone := range [][]*raft.Log{j.newest[:from], j.newest[to:]} {
		for _, l := range gone {
			j.newestSize -= len(l.Data) + logBytes
		}
		clear(gone)
	}
	j.newest = j.newest[from:to]
}

// begin makes a journal that was read ready for appends.
func (j *journal) begin(d *disk) error {
	if err := j.refuseDamagedTail(); err != nil { // before j.disk is set, so that close writes nothing
		return adviseWipe(err)
	}
	j.disk = d
	if err := j.mendTails(); err != nil {
		return err
	}
	if err := j.files.removeUnlisted(listOf(j.list)); err != nil {
		return err
	}
	for _, f := range j.list {
		d.written.Add(uint64(f.at))
	}
	if j.active != nil {
		if err := j.active.rewriteLast(); err != nil {
			return err
		}
		j.room.Store(j.active.size - j.active.at)
	} else if err := j.rotate(); err != nil {
		return err
	}
	if _, err := j.fileAfter(j.active); err != nil && !noRoom(err) { // on a full disk, the node starts without it
		return err
	}
	return nil
}

// StoreLogs makes the entries durable. They replace those that there are from their first index on.
// The caller must not change them.
func (j *journal) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	if j.appendSeconds != nil {
		began := time.Now()
		defer func() { j.appendSeconds.Observe(time.Since(began).Seconds()) }()
	}
	for i, l := range logs {
		if l.Index != logs[0].Index+uint64(i) {
			return fmt.Errorf("entry %d follows entry %d", l.Index, logs[i-1].Index)
		}
	}
	if !j.follows(logs[0].Index) {
		if err := j.reset(); err != nil {
			return err
		}
	}
	err := j.appendAll(logs)
	if err != nil { // Raft believes that none of them is there
		j.mu.Lock()
		j.truncate(logs[0].Index)
		j.mu.Unlock()
	}
	return err
}

func (j *journal) StoreLog(l *raft.Log) error { return j.StoreLogs([]*raft.Log{l}) }

// appendAll writes entries to as many files as it takes.
func (j *journal) appendAll(logs []*raft.Log) error {
	for len(logs) > 0 {
		n := j.active.fitting(logs)
		if n == 0 {
			if err := j.rotate(); err != nil {
				return err
			}
			if n = j.active.fitting(logs); n == 0 {
				return fmt.Errorf("entry %d has %d bytes, more than a file of the journal takes", logs[0].Index, len(logs[0].Data))
			}
		}
		if err := j.append(logs[:n]); err != nil {
			return err
		}
		logs = logs[n:]
	}
	return nil
}

// append writes entries that fit to the active file.
func (j *journal) append(logs []*raft.Log) (err error) {
	if err := j.disk.usable(); err != nil {
		return err
	}
	places := make([]place, 0, len(logs))
	if j.buf, places, err = j.active.append(logs, j.buf, places); err != nil {
		j.disk.fail("the log cannot be written", err)
		return err
	}
	j.disk.written.Add(uint64(len(j.buf)))
	j.room.Store(j.active.size - j.active.at)
	j.progress()
	if len(j.buf) > newestBytes {
		j.buf = nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for i, l := range logs {
		j.setPlace(l.Index, places[i])
		own := *l // l is part of what its proposer waits for, answer and all
		j.newest = append(j.newest, &own)
		j.newestSize += len(own.Data) + logBytes
	}
	old, size := 0, j.newestSize
	for ; size > newestBytes; old++ {
		size -= len(j.newest[old].Data) + logBytes
	}
	j.keepNewest(old, len(j.newest))
	return nil
}

// follows says whether an entry can be appended without a gap.
func (j *journal) follows(index uint64) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return len(j.places) > 0 && index <= j.first+uint64(len(j.places))
}

// hasRoom says that the entries fit into the active file or the next, so that writing them cannot find the
// disk full. They may take three records: the one being written, the one queued behind it, and a new one.
func (j *journal) hasRoom(logs []*raft.Log) bool {
	need := int64(3 * (recordHeadSize + journalPage))
	for _, l := range logs {
		need += int64(len(l.Data) + len(l.Extensions) + logBytes)
	}
	j.mu.RLock()
	defer j.mu.RUnlock()
	if j.last != j.active {
		return need <= j.fileBytes-journalPage // its first record takes a page
	}
	return need <= j.room.Load()
}

// rotate goes on with the next file, and has the one behind that made before an append needs it.
func (j *journal) rotate() error {
	next, err := j.fileAfter(j.active)
	if err != nil {
		return err
	}
	j.mu.Lock()
	j.active = next
	j.room.Store(next.size - next.at)
	j.mu.Unlock()
	j.background(func() { _, _ = j.fileAfter(next) }) // if that fails, the append that needs it tries again
	return nil
}

// reset empties the log before an append that would leave a gap: all entries were deleted, or the
// leader's snapshot has what is missing.
func (j *journal) reset() error {
	j.mu.Lock()
	j.truncate(0)
	j.mu.Unlock()
	if err := j.freeFiles(true); err != nil {
		return err
	}
	return j.rotate()
}

// DeleteRange deletes entries at the front or at the end of the log, both ends included.
func (j *journal) DeleteRange(first, last uint64) error {
	front, err := j.delete(first, last)
	if err != nil || !front {
		return err
	}
	if err := j.freeFiles(false); err != nil {
		return err
	}
	for removed := true; removed && err == nil; j.progress() { // one at a time: an append may wait
		removed, err = j.removeSpare()
	}
	return err
}

// delete says whether entries at the front were deleted, and others are left.
func (j *journal) delete(first, last uint64) (front bool, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch end := j.first + uint64(len(j.places)); {
	case len(j.places) == 0 || first > last || last < j.first || first >= end:
		return false, nil
	case last >= end-1: // the end of the log, or all of it
		j.truncate(first)
		return false, nil
	case first > j.first:
		return false, fmt.Errorf("entries %d to %d are in the middle of the log", first, last)
	}
	j.places, j.first = j.places[last+1-j.first:], last+1
	j.keepNewest(max(0, len(j.newest)-len(j.places)), len(j.newest))
	return true, nil
}

// GetLog finds an entry; what it gives must not be changed.
func (j *journal) GetLog(index uint64, log *raft.Log) error {
	l, err := j.get(index)
	if err == nil {
		*log = *l
	} else if !errors.Is(err, raft.ErrLogNotFound) { // Raft cannot go on without it
		j.disk.fail("the log cannot be read", err)
	}
	return err
}

// get reads the file without the lock, so that appends don't wait. If the entry's place has changed by
// then, the entry was deleted.
func (j *journal) get(index uint64) (*raft.Log, error) {
	l, f, p := j.find(index)
	if l != nil {
		return l, nil
	}
	if f == nil {
		return nil, raft.ErrLogNotFound
	}
	l, err := f.read(index, p)
	if _, _, now := j.find(index); now != p {
		return nil, raft.ErrLogNotFound
	}
	return l, err
}

// find returns an entry that is in memory, or else where it is; nil, nil: nowhere.
func (j *journal) find(index uint64) (*raft.Log, *journalFile, place) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	n := uint64(len(j.places))
	if index < j.first || index-j.first >= n {
		return nil, nil, place{}
	}
	if behind := j.first + n - index; behind <= uint64(len(j.newest)) {
		return j.newest[uint64(len(j.newest))-behind], nil, place{}
	}
	p := j.places[index-j.first]
	return nil, j.byID[p.id], p
}

// FirstIndex is 0 for an empty log.
func (j *journal) FirstIndex() (uint64, error) {
	first, _ := j.bounds()
	return first, nil
}

// LastIndex is 0 for an empty log.
func (j *journal) LastIndex() (uint64, error) {
	_, last := j.bounds()
	return last, nil
}

// bounds are the first and last entry; 0, 0: there is none.
func (j *journal) bounds() (first, last uint64) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if len(j.places) == 0 {
		return 0, 0
	}
	return j.first, j.first + uint64(len(j.places)) - 1
}

// retry writes again what may have found the disk full: the next file, or the list in raft.db.
func (j *journal) retry() {
	j.mu.RLock()
	active := j.active
	j.mu.RUnlock()
	if _, err := j.fileAfter(active); err != nil {
		return
	}
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	if j.setList(j.list) == nil {
		j.disk.noteRoom()
	}
}

// close closes the files. The record behind the last entries lets the next start tell damage to them from
// a write that a crash cut off.
func (j *journal) close() (err error) {
	j.making.Wait()
	if j.disk != nil && j.disk.usable() == nil && j.active != nil && j.active.at < j.active.size {
		err = j.active.writeEmpty()
	}
	for _, f := range slices.Concat(j.list, j.spare) {
		err = errors.Join(err, f.f.Close())
	}
	return err
}
