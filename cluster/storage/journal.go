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
	// journalFileBytes is the size of each journal file.
	journalFileBytes = 8 << 20
	// maxCacheBytes is the size of the cache of the newest entries, which are soon read again: followers apply them,
	// and the leader replicates them.
	maxCacheBytes = 2 << 20
	// maxSpareFiles is how many files that are no longer needed are kept for reuse.
	maxSpareFiles = 8
)

// journal is the raft.LogStore: a write-ahead log in a sequence of preallocated files of a fixed size. An append
// is durable after one write and one flush. Once all entries of a file are deleted, the file is reused or removed.
// journalfile.go describes the format of a file.
//
// A list in raft.db says which files belong to the log, and in which order. At startup, the files are replayed in
// that order, and each entry replaces all earlier entries with the same or a higher index. So deleting the end of
// the log needs no write. After a crash, deleted entries may reappear at either end of the log, but there is never
// a gap.
//
// We don't use a library for this. raft-boltdb flushes twice per append. hashicorp/raft-wal (v0.4.1) is no faster
// than the journal, and needs almost as much code around it: on its own, it refuses all appends after a full disk
// or some crashes, silently drops acknowledged entries that follow damage in its newest file, and replaces a lost
// file with an empty one. Writes go through the page cache, because direct I/O is no faster once the files are
// reused.
//
// StoreLogs must not be called concurrently with itself. The other methods may be called from any goroutine, but
// not after close.
type journal struct {
	files         journalFiles        // opens, creates and removes the files, and stores their list
	fileBytes     int64               // the size of each file
	disk          *disk               // tracks the disk's health; set by prepareForAppends; nil if the journal is only read
	appendSeconds prometheus.Observer // a metric of how long each append takes; may be nil
	noteProgress  func()              // tells the watchdog that one step of a longer write has finished
	buf           []byte              // reused to encode each record
	room          atomic.Int64        // bytes left in the active file after the last append

	filesMu sync.Mutex     // guards list and spare
	list    []*journalFile // the files of the log, oldest first, as listed in raft.db
	spare   []*journalFile // files that are no longer listed, kept for reuse

	preparing  sync.WaitGroup // counts the goroutines that prepare the next file
	background func(func())   // starts such a goroutine: preparing.Go, unless a test controls the order

	mu         sync.RWMutex   // guards the fields below
	byID       []*journalFile // the files, indexed by their ids
	active     *journalFile   // the file to which entries are appended
	lastFile   *journalFile   // the last file in list: the active one, or an empty one prepared in advance
	first      uint64         // the index of the log's first entry
	locations  []location     // locations[i] is the location on disk of entry first+i
	cache      []*raft.Log    // the last entries of the log
	cacheBytes int
}

// readJournal opens the listed files, and replays them to find the location of each entry. It changes nothing on
// disk. Call prepareForAppends before appending.
func readJournal(files journalFiles, fileBytes int64) (*journal, error) {
	j := &journal{files: files, fileBytes: fileBytes, noteProgress: func() {}}
	j.background = j.preparing.Go
	list, err := files.list()
	if err != nil {
		return nil, fmt.Errorf("read the list of the journal's files: %w", err)
	}
	for _, l := range list {
		f := &journalFile{id: l.id, size: j.fileBytes}
		if f.file, err = files.open(l.id); err != nil {
			return nil, errors.Join(err, j.close())
		}
		j.addToList(f)
		if err := f.replay(l.generation, j.replayEntry); err != nil {
			return nil, errors.Join(fmt.Errorf("%s: %w", journalName(l.id), err), j.close())
		}
		// The active file is the last one that has more than its initial, empty record. If no file has, it is the
		// first file.
		if f.recordCount > 1 || j.active == nil {
			j.active = f
		}
	}
	// Fail if a file before the active one ends in a damaged record that can't be corrected.
	if err := j.checkEarlierTails(); err != nil {
		return nil, errors.Join(err, j.close())
	}
	return j, nil
}

// replayEntry records the location of an entry that was found at startup. A gap before the entry is damage.
func (j *journal) replayEntry(index uint64, loc location) error {
	if len(j.locations) > 0 && !j.continuesLog(index) {
		return fmt.Errorf("%w: entry %d follows entry %d", errDamaged, index, j.first+uint64(len(j.locations))-1)
	}
	j.setLocation(index, loc)
	return nil
}

// setLocation records the location of an entry, and forgets all earlier entries with the same or a higher index.
func (j *journal) setLocation(index uint64, loc location) {
	j.truncate(index)
	if len(j.locations) == 0 {
		j.first = index
	}
	j.locations = append(j.locations, loc)
}

// truncate forgets the entry at index and all later ones. It changes only the memory, not the files.
func (j *journal) truncate(index uint64) {
	if entriesBefore := max(index, j.first) - j.first; entriesBefore < uint64(len(j.locations)) {
		// The cache ends where the log ends, so cut as many entries from its end as the log loses.
		j.shrinkCache(0, max(0, len(j.cache)-len(j.locations)+int(entriesBefore)))
		j.locations = j.locations[:entriesBefore]
	}
}

// shrinkCache shrinks the cache to j.cache[from:to].
func (j *journal) shrinkCache(from, to int) {
	for _, evicted := range [][]*raft.Log{j.cache[:from], j.cache[to:]} {
		for _, l := range evicted {
			j.cacheBytes -= len(l.Data) + entryOverhead
		}
		clear(evicted)
	}
	j.cache = j.cache[from:to]
}

// prepareForAppends prepares a journal from readJournal for appends. It repairs what a crash has left, removes unlisted
// files, and makes sure that there is an active file and, if the disk has space, a next one.
func (j *journal) prepareForAppends(d *disk) error {
	// Fail if a file's last record is provably damaged, rather than torn. Do this before j.disk is set, so that close
	// writes nothing to the damaged log.
	if err := j.refuseDamagedTail(); err != nil {
		return adviseWipe(err)
	}
	j.disk = d
	if err := j.repairTails(); err != nil {
		return err
	}
	if err := j.files.removeUnlisted(listOf(j.list)); err != nil {
		return err
	}
	for _, f := range j.list {
		d.written.Add(uint64(f.nextOffset))
	}
	if j.active != nil {
		// The previous process may have failed to flush its last record, so write that record again.
		if err := j.active.rewriteLast(); err != nil {
			return err
		}
		j.room.Store(j.active.size - j.active.nextOffset)
	} else if err := j.rotate(); err != nil { // the log has no files yet, so create the first
		return err
	}
	// Prepare the next file. A full disk must not prevent the start.
	if _, err := j.ensureFileAfter(j.active); err != nil && !isOutOfSpace(err) {
		return err
	}
	return nil
}

// StoreLogs durably appends entries, which must have consecutive indexes. They replace all existing entries from
// their first index on. If they would leave a gap, the log is emptied first. The caller must not modify the
// entries afterwards.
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
	if !j.continuesLog(logs[0].Index) {
		if err := j.reset(); err != nil {
			return err
		}
	}
	err := j.appendAll(logs)
	if err != nil { // Raft assumes that none of the entries was stored, so forget any that were
		j.mu.Lock()
		j.truncate(logs[0].Index)
		j.mu.Unlock()
	}
	return err
}

func (j *journal) StoreLog(l *raft.Log) error { return j.StoreLogs([]*raft.Log{l}) }

// appendAll writes the entries, and moves on to the next file whenever the active one is full.
func (j *journal) appendAll(logs []*raft.Log) error {
	for len(logs) > 0 {
		fitCount := j.active.countFitting(logs)
		if fitCount == 0 {
			if err := j.rotate(); err != nil {
				return err
			}
			if fitCount = j.active.countFitting(logs); fitCount == 0 {
				return fmt.Errorf("entry %d has %d bytes, more than a file of the journal takes", logs[0].Index, len(logs[0].Data))
			}
		}
		if err := j.append(logs[:fitCount]); err != nil {
			return err
		}
		logs = logs[fitCount:]
	}
	return nil
}

// append writes entries as one record to the active file, in which they must fit. It then records their locations,
// and caches them.
func (j *journal) append(logs []*raft.Log) (err error) {
	if err := j.disk.fatalError(); err != nil {
		return err
	}
	locations := make([]location, 0, len(logs))
	if j.buf, locations, err = j.active.append(logs, j.buf, locations); err != nil {
		j.disk.failAndExit("the log cannot be written", err)
		return err
	}
	j.disk.written.Add(uint64(len(j.buf)))
	j.room.Store(j.active.size - j.active.nextOffset)
	j.noteProgress()
	if len(j.buf) > maxCacheBytes { // don't keep an unusually large buffer
		j.buf = nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for i, l := range logs {
		j.setLocation(l.Index, locations[i])
		copied := *l // cache a copy: l itself would keep Raft's whole proposal, and its response, in memory
		j.cache = append(j.cache, &copied)
		j.cacheBytes += len(copied.Data) + entryOverhead
	}
	// Evict the oldest entries until the cache is within its limit.
	evict, size := 0, j.cacheBytes
	for ; size > maxCacheBytes; evict++ {
		size -= len(j.cache[evict].Data) + entryOverhead
	}
	j.shrinkCache(evict, len(j.cache))
	return nil
}

// continuesLog reports whether the log has entries, and an entry with this index can be stored without leaving a gap.
func (j *journal) continuesLog(index uint64) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return len(j.locations) > 0 && index <= j.first+uint64(len(j.locations))
}

// hasRoom reports whether the entries fit into space that is already allocated, in the active file or the next one,
// so that writing them can't find the disk full.
func (j *journal) hasRoom(logs []*raft.Log) bool {
	// Allow for the header and padding of three records. The entries are all those that a leader has yet to write,
	// and they may be written in three parts: the write in progress, the entries queued behind it, and the newest
	// append.
	need := int64(3 * (recordHeaderSize + journalPage))
	for _, l := range logs {
		need += int64(len(l.Data) + len(l.Extensions) + entryOverhead)
	}
	j.mu.RLock()
	defer j.mu.RUnlock()
	if j.lastFile != j.active { // the next file is ready
		return need <= j.fileBytes-journalPage // its first record takes a page
	}
	return need <= j.room.Load()
}

// rotate makes the next file the active one. It prepares the file after that in the background, so that no append
// has to wait for it.
func (j *journal) rotate() error {
	next, err := j.ensureFileAfter(j.active)
	if err != nil {
		return err
	}
	j.mu.Lock()
	j.active = next
	j.room.Store(next.size - next.nextOffset)
	j.mu.Unlock()
	j.background(func() { _, _ = j.ensureFileAfter(next) }) // if that fails, the append that needs it tries again
	return nil
}

// reset empties the log, and continues in a fresh file. It is called before an append that doesn't continue the
// log: either the log is empty, or a snapshot from the leader covers the gap.
func (j *journal) reset() error {
	j.mu.Lock()
	j.truncate(0) // forget all entries
	j.mu.Unlock()
	if err := j.freeFiles(true); err != nil { // true: all listed files become spare files
		return err
	}
	return j.rotate()
}

// DeleteRange deletes the entries from first to last, inclusive. The range must include the start or the end of
// the log. Deleting at the start also frees the files that are no longer needed.
func (j *journal) DeleteRange(first, last uint64) error {
	trimmedStart, err := j.forgetRange(first, last)
	if err != nil || !trimmedStart {
		return err
	}
	if err := j.freeFiles(false); err != nil { // false: only the files before the oldest entry become spare files
		return err
	}
	// Remove the surplus spare files. removeSpare removes only one at a time, because it holds filesMu, for which an
	// append may be waiting.
	for removed := true; removed && err == nil; j.noteProgress() {
		removed, err = j.removeSpare()
	}
	return err
}

// forgetRange forgets a range of entries in memory. trimmedStart is true if it removed the start of the log and
// left later entries, so that old files may now be unused.
func (j *journal) forgetRange(first, last uint64) (trimmedStart bool, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	// end is the index after the log's last entry.
	switch end := j.first + uint64(len(j.locations)); {
	case len(j.locations) == 0 || first > last || last < j.first || first >= end: // the range contains no entry of the log
		return false, nil
	case last >= end-1: // the end of the log, or all of it
		j.truncate(first)
		return false, nil
	case first > j.first:
		return false, fmt.Errorf("entries %d to %d are in the middle of the log", first, last)
	}
	// The range covers the start of the log. Forget those entries, and evict any of them that are cached.
	j.locations, j.first = j.locations[last+1-j.first:], last+1
	j.shrinkCache(max(0, len(j.cache)-len(j.locations)), len(j.cache))
	return true, nil
}

// GetLog reads an entry, whose data the caller must not modify. If the entry exists but can't be read, the process
// exits.
func (j *journal) GetLog(index uint64, log *raft.Log) error {
	l, err := j.get(index)
	if err == nil {
		*log = *l
	} else if !errors.Is(err, raft.ErrLogNotFound) { // Raft cannot go on without it
		j.disk.failAndExit("the log cannot be read", err)
	}
	return err
}

// get returns an entry from the cache or from its file. It reads the file without holding mu, so that appends
// don't wait. If the entry's location has changed after the read, the entry was deleted meanwhile.
func (j *journal) get(index uint64) (*raft.Log, error) {
	l, f, loc := j.find(index)
	if l != nil {
		return l, nil
	}
	if f == nil {
		return nil, raft.ErrLogNotFound
	}
	l, err := f.read(index, loc)
	if _, _, current := j.find(index); current != loc {
		return nil, raft.ErrLogNotFound
	}
	return l, err
}

// find returns the entry if it is cached, and otherwise its file and its location. Both the entry and the file are
// nil if the log has no such entry.
func (j *journal) find(index uint64) (*raft.Log, *journalFile, location) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	n := uint64(len(j.locations))
	if index < j.first || index-j.first >= n {
		return nil, nil, location{}
	}
	// fromEnd is 1 for the last entry, 2 for the one before it, and so on.
	if fromEnd := j.first + n - index; fromEnd <= uint64(len(j.cache)) {
		return j.cache[uint64(len(j.cache))-fromEnd], nil, location{}
	}
	loc := j.locations[index-j.first]
	return nil, j.byID[loc.fileID], loc
}

// FirstIndex returns the index of the first entry, or 0 if the log is empty.
func (j *journal) FirstIndex() (uint64, error) {
	first, _ := j.bounds()
	return first, nil
}

// LastIndex returns the index of the last entry, or 0 if the log is empty.
func (j *journal) LastIndex() (uint64, error) {
	_, last := j.bounds()
	return last, nil
}

// bounds returns the indexes of the first and the last entry, or 0, 0 if the log is empty.
func (j *journal) bounds() (first, last uint64) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if len(j.locations) == 0 {
		return 0, 0
	}
	return j.first, j.first + uint64(len(j.locations)) - 1
}

// retry repeats the two writes that can find the disk full: creating the next file, and storing the list of files
// in raft.db. If both succeed, the disk no longer counts as full.
func (j *journal) retry() {
	j.mu.RLock()
	active := j.active
	j.mu.RUnlock()
	if _, err := j.ensureFileAfter(active); err != nil {
		return
	}
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	if j.setList(j.list) == nil {
		j.disk.noteNotFull()
	}
}

// close closes the files. If possible, it first appends an empty record to mark a clean stop. That record proves
// to the next start that the entries before it were written completely: if they are unreadable, the cause is
// damage, and not a torn write.
func (j *journal) close() (err error) {
	j.preparing.Wait()
	// Mark the clean stop only if the journal is open for writing, the disk has not failed, and there is an active
	// file with free space.
	if j.disk != nil && j.disk.fatalError() == nil && j.active != nil && j.active.nextOffset < j.active.size {
		err = j.active.writeEmpty()
	}
	for _, f := range slices.Concat(j.list, j.spare) {
		err = errors.Join(err, f.file.Close())
	}
	return err
}
