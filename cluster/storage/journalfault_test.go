package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"weak"

	"github.com/hashicorp/raft"
)

// put appends one entry after the other.
func (b *journalBench) put(t *testing.T, logs ...*raft.Log) {
	t.Helper()
	for _, l := range logs {
		if err := b.j.StoreLog(l); err != nil {
			t.Fatalf("entry %d: %v", l.Index, err)
		}
	}
}

// A record that was acknowledged and cannot be read any more is not passed over.
func TestP9_ADamagedJournalIsRefused(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, logEntries(1, []int{100, 100, 100, 100}, 'a')...)
	disk := b.files.files[b.j.active.id]
	whole := bytes.Clone(disk.disk)
	for page := range 5 { // 0 is the first record, which is empty
		for _, at := range []int{10, 60} {
			if page == 0 && at > recordHeaderSize {
				continue
			}
			disk.pending[page*journalPage+at] ^= 1
			if err := b.open(); !errors.Is(err, errDamaged) {
				t.Errorf("damage in page %d: %v", page, err)
			}
			copy(disk.pending, whole)
		}
	}
}

// The end of a file that is not the last one is missing: what follows does not fit to it.
func TestP9_AFileThatLostItsEndIsRefused(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, logEntries(1, []int{5 * journalPage, 2 * journalPage, 5 * journalPage}, 'a')...)
	first := b.j.locations[0].fileID
	if b.j.active.id == first {
		t.Fatal("all of it is in one file")
	}
	clear(b.files.files[first].pending[7*journalPage:])
	if err := b.open(); !errors.Is(err, errDamaged) || !strings.Contains(err.Error(), "entry 3 follows entry 1") {
		t.Errorf("got %v", err)
	}
}

// A flush fails, and the process ends. What the kernel shows then need not be on the disk.
func TestP9_WhatAFailedFlushLeftIsWrittenAgain(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, manyEntries(1, 3, 1)...)
	b.j.preparing.Wait()
	b.power.cut(1) // for the write alone
	if err := b.j.StoreLog(manyEntries(4, 1, 1)[0]); err == nil || b.ended == "" {
		t.Fatalf("%v, ended %q", err, b.ended)
	}
	if err := b.j.StoreLog(manyEntries(4, 1, 1)[0]); err == nil {
		t.Error("a disk that failed was used again")
	}
	b.power.cut(-1)
	clear(b.files.files[b.j.active.id].dirty) // the kernel believes that it has written all
	if err := b.open(); err != nil {
		t.Fatal(err)
	}
	if _, last := b.j.bounds(); last != 4 {
		t.Fatalf("the log ends at %d", last)
	}
	if err := b.crash(); err != nil {
		t.Fatal(err)
	}
	if _, last := b.j.bounds(); last != 4 {
		t.Errorf("entry 4 was there after a start, and after a loss of power the log ends at %d", last)
	}
}

// The next file finds no room: nothing is lost, and it is tried again. Any other failure ends the
// process.
func TestP9_TheNextFileCannotBeMade(t *testing.T) {
	for name, c := range map[string]struct {
		failure error
		ends    bool
	}{
		"no room": {pathError("write", syscall.ENOSPC), false}, "quota": {pathError("write", syscall.EDQUOT), false},
		"a flush finds no room": {pathError("sync", syscall.ENOSPC), false}, "no inode": {pathError("open", syscall.ENOSPC), false},
		"a write fails": {pathError("write", syscall.EIO), true}, "a flush fails": {syscall.EIO, true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newJournalBench(t)
			b.j.preparing.Wait()
			b.files.failing = func() error { return c.failure }
			next := uint64(1)
			var err error
			for ; err == nil && next < 1000; next++ {
				err = b.j.StoreLogs(logEntries(next, []int{3000}, 'a'))
				if b.j.preparing.Wait(); c.ends != (b.ended != "") && b.j.active.id == 1 {
					t.Fatalf("in the last file that there is, ended %q", b.ended)
				}
			}
			next--
			if err == nil || !errors.Is(err, c.failure) && b.files.disk.fatalError() == nil {
				t.Fatalf("%v before entry %d", err, next)
			}
			if full := b.files.disk.fullError(); (full != nil) == c.ends {
				t.Errorf("full: %v", full)
			}
			b.files.failing = nil
			b.j.retry()
			if err := b.j.StoreLogs(logEntries(next, []int{3000}, 'a')); (err != nil) != c.ends {
				t.Errorf("with room again: %v", err)
			}
			if full := b.files.disk.fullError(); full != nil {
				t.Errorf("with room again it is full: %v", full)
			}
			for i := uint64(1); i < next; i++ {
				if _, err := b.j.get(i); err != nil {
					t.Errorf("entry %d: %v", i, err)
				}
			}
		})
	}
}

// noFlush is a file whose flushes find no room, so that the kernel drops what was written.
type noFlush struct{ blockFile }

func (noFlush) Sync() error { return pathError("sync", syscall.ENOSPC) }

// A new file whose blocks may not all be on the disk is not used later on.
func TestP9_AFileThatWasNotFlushedIsMadeAgain(t *testing.T) {
	b := newJournalBench(t)
	b.files.wrap = func(f *cutFile) blockFile { return noFlush{f} }
	b.put(t, logEntries(1, []int{8 * journalPage, 8 * journalPage}, 'a')...) // the second one is in the last file
	if b.j.preparing.Wait(); b.files.disk.fullError() == nil || len(b.files.files) != 2 || len(b.j.spare) != 0 {
		t.Fatalf("%v, %d files, %d free", b.files.disk.fullError(), len(b.files.files), len(b.j.spare))
	}
	b.files.wrap = nil
	b.j.retry()
	if full := b.files.disk.fullError(); full != nil || len(b.files.files) != 3 || b.ended != "" {
		t.Errorf("with room: %v, %d files, ended %q", full, len(b.files.files), b.ended)
	}
}

// The disk is full in the middle of a batch. Raft believes that nothing of it is there, and goes on from
// what was there before.
func TestP9_ABatchThatFindsTheDiskFull(t *testing.T) {
	b := newJournalBench(t)
	b.files.failing = func() error { return pathError("write", syscall.ENOSPC) }
	b.put(t, manyEntries(1, 3, 1)...)
	if err := b.j.StoreLogs(logEntries(4, slices.Repeat([]int{3000}, 40), 'a')); !errors.Is(err, syscall.ENOSPC) || b.ended != "" {
		t.Fatalf("%v, ended %q", err, b.ended)
	}
	if _, last := b.j.bounds(); last != 3 {
		t.Errorf("the log ends at %d", last)
	}
	if err := b.j.DeleteRange(2, 3); err != nil { // as for a new leader
		t.Fatal(err)
	}
	b.files.failing = nil
	b.put(t, manyEntries(2, 1, 2)...)
	if err := b.crash(); err != nil {
		t.Fatal(err)
	}
	if l, err := b.j.get(2); err != nil || l.Term != 2 {
		t.Errorf("after a cut: %+v %v", l, err)
	}
	if _, last := b.j.bounds(); last != 2 {
		t.Errorf("after a cut the log ends at %d", last)
	}
}

// While a compaction goes on, an entry behind a leader's snapshot begins a new log. What the compaction does
// last comes before that entry is written, or after it.
func TestP9_ACompactionThatComesTooLate(t *testing.T) {
	for _, before := range []bool{true, false} {
		b := newJournalBench(t)
		b.put(t, manyEntries(1, 5, 1)...)
		front, err := b.j.forgetRange(1, 3)
		if err != nil || !front {
			t.Fatal(front, err)
		}
		steps := []func() error{
			func() error { return b.j.appendAll(manyEntries(100, 1, 1)) },
			func() error { return b.j.freeFiles(false) },
		}
		if before {
			slices.Reverse(steps)
		}
		if err := errors.Join(b.j.reset(), steps[0](), steps[1]()); err != nil {
			t.Fatal(err)
		}
		if err := b.crash(); err != nil {
			t.Fatal(err)
		}
		if first, last := b.j.bounds(); first != 100 || last != 100 {
			t.Errorf("after a cut the log has entries %d to %d", first, last)
		}
	}
}

// Files are used again once their entries were deleted, while others read.
func TestJournalFilesAreUsedAgain(t *testing.T) {
	b := newJournalBench(t)
	b.inBackground()
	const entries, trailing = 3000, 10
	var made atomic.Int64
	b.files.failing = func() error { made.Add(1); return nil }
	done := make(chan struct{})
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				first, last := b.j.bounds()
				if last == 0 {
					continue
				}
				i := first + rand.Uint64N(last-first+1)
				var l raft.Log
				err := b.j.GetLog(i, &l)
				if now, _ := b.j.bounds(); errors.Is(err, raft.ErrLogNotFound) && i < now {
					continue // it was deleted meanwhile
				}
				if err != nil || l.Index != i {
					t.Errorf("entry %d of %d to %d: %v", i, first, last, err)
					return
				}
			}
		})
	}
	for i := uint64(1); i <= entries; i++ {
		b.put(t, logEntries(i, []int{2000}, 'a')...)
		b.j.mu.Lock()
		b.j.shrinkCache(len(b.j.cache), len(b.j.cache)) // all are read from the files
		b.j.mu.Unlock()
		if i%trailing == 0 && i > trailing {
			if err := b.j.DeleteRange(1, i-trailing); err != nil {
				t.Fatal(err)
			}
			b.j.preparing.Wait() // a goroutine that is so late that its file is in use again makes one file too many
		}
	}
	close(done)
	wg.Wait()
	if err := b.j.close(); err != nil || b.ended != "" {
		t.Fatal(err, b.ended)
	}
	if n := made.Load(); n > 12 { // of about 270 that they fill
		t.Errorf("%d files were made", n)
	}
}

// A compaction keeps only a few of the files that it empties.
func TestJournalRemovesSpareFiles(t *testing.T) {
	b := newJournalBench(t)
	const n = 2 * maxSpareFiles
	b.put(t, logEntries(1, slices.Repeat([]int{9 * journalPage}, n), 'a')...) // a file each
	b.j.preparing.Wait()
	if err := b.j.DeleteRange(1, n-1); err != nil {
		t.Fatal(err)
	}
	if got, want := len(b.files.files), maxSpareFiles+2; got != want { // the active and the next one
		t.Errorf("%d files, want %d", got, want)
	}
}

// After a clean stop, no record can have been cut off: one that cannot be read is damage.
func TestP9_DamageAfterACleanStopIsRefused(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, manyEntries(1, 3, 1)...)
	last := b.j.active.lastOffset
	if err := b.j.close(); err != nil {
		t.Fatal(err)
	}
	b.files.files[b.j.active.id].pending[last+recordHeaderSize] ^= 1
	if err := b.open(); !errors.Is(err, errDamaged) {
		t.Errorf("got %v", err)
	}
}

// forgedRecord is what a client can put into a value: a record of the journal.
func forgedRecord(generation uint64, number uint32, logs []*raft.Log) []byte {
	b := make([]byte, recordHeaderSize)
	for _, l := range logs {
		b = appendLog(b, l)
	}
	binary.LittleEndian.PutUint32(b, recordMagic)
	binary.LittleEndian.PutUint64(b[8:], generation)
	binary.LittleEndian.PutUint32(b[16:], number)
	binary.LittleEndian.PutUint64(b[20:], uint64(len(b)-recordHeaderSize))
	binary.LittleEndian.PutUint32(b[4:], checksum(b[recordSumFrom:]))
	return b
}

// valueInTheWay puts a value into a file that is then used again: each of its pages is a record of the
// generation that would follow if they were counted. It returns the entry that comes where the value has
// the record with this number, after a loss of power.
func valueInTheWay(t *testing.T, number uint32, index uint64) (b *journalBench, next uint64) {
	b = newJournalBench(t)
	b.put(t, manyEntries(1, 1, 1)...)
	f := b.j.active
	value := make([]byte, 7*journalPage)
	head := recordHeaderSize + len(appendLog(nil, &raft.Log{Index: 2, Term: 1, Data: value})) - len(value) - 1 // no extensions
	forged := forgedRecord(f.generation+1, number, []*raft.Log{{Index: index, Term: 1, Type: raft.LogConfiguration, Data: []byte("FORGED")}})
	for p := 1; p < 7; p++ {
		copy(value[p*journalPage-head:], forged)
	}
	b.put(t, &raft.Log{Index: 2, Term: 1, Data: value})
	next = 3
	for again := false; !again; next++ {
		if next > 20 {
			t.Fatal("the file is not used again")
		}
		b.put(t, &raft.Log{Index: next, Term: 1, Data: make([]byte, 9*journalPage)}) // leaves one page
		b.j.preparing.Wait()
		if err := b.j.DeleteRange(1, next-1); err != nil {
			t.Fatal(err)
		}
		behind, err := b.j.ensureFileAfter(b.j.active)
		if err != nil {
			t.Fatal(err)
		}
		again = behind == f
	}
	b.put(t, &raft.Log{Index: next, Term: 1, Data: make([]byte, journalPage)})
	next++
	return b, next
}

// A client's value that looks like records of a later generation is left behind
// in a file; when that generation comes and power is cut, it must not be read.
func TestP9_AValueThatLooksLikeARecord(t *testing.T) {
	_, index := valueInTheWay(t, 0, 0)
	for what, number := range map[string]uint32{"injected": 2, "refused": 1 << 30} {
		t.Run(what, func(t *testing.T) {
			b, next := valueInTheWay(t, number, index)
			f := b.j.active
			if at := f.nextOffset; f.recordCount != 2 || next != index || !bytes.Contains(b.files.files[f.id].disk[at:at+journalPage], []byte("FORGED")) {
				t.Fatalf("the forged record is not next, but entry %d of %+v", next, f)
			}
			if err := b.crash(); err != nil {
				t.Fatalf("after a cut: %v", err)
			}
			if _, last := b.j.bounds(); last != index-1 {
				t.Errorf("after a cut the log ends at %d, want %d", last, index-1)
			}
		})
	}
}

// What the journal keeps of an entry is not what its proposer waits with: that has
// the answer, too, which may be many times as large.
func TestJournalDoesNotKeepWhatProposersHave(t *testing.T) {
	b := newJournalBench(t)
	type future struct { // as in package raft
		log      raft.Log
		response []byte
	}
	var answers []weak.Pointer[[]byte]
	for i := range uint64(4) {
		f := &future{log: raft.Log{Index: i + 1, Term: 1, Data: []byte("x")}}
		b.put(t, &f.log)
		f.response = make([]byte, 1<<20)
		answers = append(answers, weak.Make(&f.response))
	}
	runtime.GC()
	for i, a := range answers {
		if a.Value() != nil {
			t.Errorf("entry %d keeps its answer", i+1)
		}
	}
	if n := len(b.j.cache); n != 4 {
		t.Fatalf("%d entries in memory", n)
	}
}

// However large entries are, few of them stay in memory.
func TestJournalKeepsLittleInMemory(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, logEntries(1, []int{0}, 'a')...)
	j := b.j
	j.preparing.Wait()
	j.active.file, j.active.size = discard{}, 1<<30
	for i := uint64(2); i <= 100; i++ {
		b.put(t, logEntries(i, []int{100_000}, 'a')...)
	}
	if n := len(j.cache); n < 10 || n > maxCacheBytes/100_000 || j.cacheBytes > maxCacheBytes {
		t.Errorf("%d entries in memory, with %d bytes", n, j.cacheBytes)
	}
	j.DeleteRange(1, 95)
	j.DeleteRange(98, 100)
	if len(j.cache) != 2 || j.cacheBytes != 2*(100_000+entryOverhead) {
		t.Errorf("%d entries in memory, with %d bytes, and 2 in the log", len(j.cache), j.cacheBytes)
	}
}

// discard is a file that keeps nothing.
type discard struct{ io.ReaderAt }

func (discard) WriteAt(b []byte, _ int64) (int, error) { return len(b), nil }
func (discard) Sync() error                            { return nil }
func (discard) Close() error                           { return nil }

// hungFlush is a journal file whose flushes hang.
type hungFlush struct {
	blockFile
	began  func()
	resume chan struct{}
}

func (f *hungFlush) Sync() error {
	f.began()
	<-f.resume
	return f.blockFile.Sync()
}

// While the next file is made, a flush hangs. A leader that needs it for an append waits, and goes on
// sending heartbeats: the watchdog ends the process.
func TestP9_AFileThatHangsEndsTheLeader(t *testing.T) {
	b := newJournalBench(t)
	began, resume := make(chan struct{}), make(chan struct{})
	first := sync.OnceFunc(func() { close(began) })
	b.files.wrap = func(f *cutFile) blockFile { return &hungFlush{f, first, resume} }
	large := func(i uint64) *raft.Log {
		return &raft.Log{Index: i, Term: ledTerm, Type: raft.LogCommand, Data: make([]byte, 8*journalPage)}
	}
	b.put(t, large(1))
	b.inBackground()
	b.put(t, large(2)) // the second one is in the last file that there is
	<-began
	ctx, cancel := context.WithCancel(t.Context())
	var ends sync.WaitGroup
	defer func() {
		cancel()
		close(resume)
		ends.Wait()
	}()
	ended := make(chan string, 1)
	exit := func(why string) { ended <- why }
	stable := raft.NewInmemStore()
	if err := stable.SetUint64([]byte(termKey), ledTerm); err != nil {
		t.Fatal(err)
	}
	watched := watchStore(b.j, stable)
	o := newAsyncLog(watched, stable, b.j.hasRoom, exit)
	o.Lead(ledTerm)
	ends.Go(func() { o.StoreLog(large(3)) })
	ends.Go(func() { watched.watch(ctx, 10*time.Millisecond, exit) })
	select {
	case why := <-ended:
		if !strings.Contains(why, "the disk is stalled") {
			t.Errorf("it ended with %q", why)
		}
	case <-time.After(10 * time.Second):
		t.Error("the leader waits, and no watchdog notices")
	}
}

// A leader with a slow disk queues entries only if the journal has room for them.
func TestP7_TheNextFileCountsAsRoomOnlyOnceItExists(t *testing.T) {
	b := newJournalBench(t)
	entry := func(index uint64) []*raft.Log { return logEntries(index, []int{3000}, 'a') }
	b.put(t, entry(1)...)
	next := uint64(2)
	for ; next < 3*benchPages; next++ {
		if !b.j.hasRoom(entry(next)) {
			t.Fatalf("no room for entry %d on an empty disk", next)
		}
		b.put(t, entry(next)...)
	}

	b.files.failing = func() error { return pathError("write", syscall.ENOSPC) }

	for ; b.j.hasRoom(entry(next)); next++ {
		b.put(t, entry(next)...) // fails if the room was not there
	}
}
