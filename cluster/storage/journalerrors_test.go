package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

var errInjected = errors.New("injected failure")

// flakyFiles fail one operation. Unlike after a cut of power, the next ones work, and so can't hide
// that an error was ignored.
type flakyFiles struct {
	journalFiles
	countdown int // the operation that brings it to 0 fails
}

func (f *flakyFiles) result(err error) error {
	f.countdown--
	if f.countdown == 0 {
		return errInjected
	}
	return err
}

func (f *flakyFiles) setList(l []listItem) error { return f.result(f.journalFiles.setList(l)) }

func (f *flakyFiles) removeUnlisted(l []listItem) error {
	return f.result(f.journalFiles.removeUnlisted(l))
}

func (f *flakyFiles) open(id uint32) (blockFile, error) {
	file, err := f.journalFiles.open(id)
	return flakyFile{file, f}, f.result(err)
}

func (f *flakyFiles) make(id uint32) (blockFile, error) {
	file, err := f.journalFiles.make(id)
	return flakyFile{file, f}, f.result(err)
}

type flakyFile struct {
	blockFile
	files *flakyFiles
}

func (f flakyFile) ReadAt(b []byte, at int64) (int, error) {
	n, err := f.blockFile.ReadAt(b, at)
	return n, f.files.result(err)
}

func (f flakyFile) WriteAt(b []byte, at int64) (int, error) {
	n, err := f.blockFile.WriteAt(b, at)
	return n, f.files.result(err)
}

func (f flakyFile) Sync() error { return f.files.result(f.blockFile.Sync()) }

// tear leaves a part of a record behind the last one.
func tear(f *journalFile, files *cutFiles) {
	file := files.files[f.id]
	file.pending[f.nextOffset+sectorBytes] = 1
	file.disk[f.nextOffset+sectorBytes] = 1
}

func TestP9_TheJournalIgnoresNoError(t *testing.T) {
	for failing := 1; failing < 1000; failing++ {
		disk := &cutFiles{power: &power{left: -1}, files: map[uint32]*cutFile{}}
		files := &flakyFiles{disk, failing}
		var j *journal
		start := func() (err error) {
			if j, err = readJournal(files, benchPages*journalPage); err != nil {
				return err
			}
			j.background = func(func()) {} // so the append that needs a file makes it
			return j.prepareForAppends(newDisk(hclog.NewNullLogger(), newGauge(), func(string) {}))
		}
		fillFile := func(index uint64) func() error {
			return func() error { return j.StoreLog(&raft.Log{Index: index, Data: make([]byte, 8*journalPage)}) }
		}
		steps := []func() error{
			start, fillFile(1), fillFile(2), fillFile(3),
			func() error { tear(j.active, disk); return start() },
			func() error { return j.GetLog(1, new(raft.Log)) },
			func() error { return j.DeleteRange(1, 2) },
			fillFile(9),
			func() error { return j.close() },
		}
		for i, step := range steps {
			err := step()
			if files.countdown > 0 {
				must(t, err)
				continue
			}
			if !errors.Is(err, errInjected) {
				t.Errorf("operation %d failed, and step %d returned %v", failing, i, err)
			}
			break
		}
		if files.countdown > 0 {
			return // each operation has failed once
		}
	}
	t.Fatal("the steps take too many operations")
}

func TestP9_TheJournalWritesNothingToAFailedDisk(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, entryOf(1, 1))
	b.j.disk.failAndExit("test", errInjected)
	b.power.cut(1)

	wantError(t, b.j.StoreLog(entryOf(2, 1)), errInjected.Error())
	_, err := b.j.ensureFileAfter(b.j.lastFile)
	wantError(t, err, errInjected.Error())
	must(t, b.j.close())
	if b.power.gone() {
		t.Error("the disk was written to")
	}
}

func TestP9_TheJournalKeepsItsEntriesThroughWrongCalls(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, entryOf(5, 1), entryOf(6, 1), entryOf(7, 1))
	huge := []*raft.Log{{Index: 8, Data: make([]byte, benchPages*journalPage)}}

	if b.j.hasRoom(huge) {
		t.Error("there is room for more than a file")
	}
	wantError(t, b.j.StoreLogs(huge), "more than a file")
	wantError(t, b.j.StoreLogs([]*raft.Log{entryOf(8, 1), entryOf(10, 1)}), "entry 10 follows entry 8")
	wantError(t, b.j.DeleteRange(6, 6), "in the middle")
	must(t, errors.Join(b.j.StoreLogs(nil), b.j.DeleteRange(1, 2), b.j.DeleteRange(9, 10), b.j.DeleteRange(7, 6)))

	if first, last := b.j.bounds(); first != 5 || last != 7 {
		t.Errorf("got entries %d to %d, want 5 to 7", first, last)
	}
}

func TestP9_ADroppedLogDoesNotComeBackBeforeItsSuccessor(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, ticks(t, 1, 1, 1)...)
	must(t, b.j.DeleteRange(1, 2))
	must(t, b.j.DeleteRange(3, 3))
	b.put(t, entryOf(3, 2))
	must(t, b.crash())
	if first, _ := b.j.bounds(); first != 3 {
		t.Errorf("the log begins at %d, want 3", first)
	}
}

func TestP9_ARecordInTheWrongPlaceIsNotReplayed(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, entryOf(1, 1))
	b.put(t, entryOf(2, 1))
	file := b.files.files[b.j.active.id].disk
	copy(file[b.j.active.nextOffset:], file[journalPage:2*journalPage]) // entry 1, which would replace entry 2
	must(t, b.crash())
	if _, last := b.j.bounds(); last != 2 {
		t.Errorf("the log ends at %d, want 2", last)
	}
}

func TestP9_AWholeRecordWithAPartOfAnEntryIsRefused(t *testing.T) {
	entry := appendLog(nil, entryOf(300, 1))
	bodies := [][]byte{append([]byte{1, 1, 0}, bytes.Repeat([]byte{0xff}, 12)...)} // its time overflows
	for length := 1; length < len(entry); length++ {
		bodies = append(bodies, entry[:length])
	}
	bodies = append(bodies, []byte{1, 1, 0, 0, 0xff, 0xff, 0x7f}) // its data is longer than the file
	for _, body := range bodies {
		b := newJournalBench(t)
		_, err := b.j.active.write(append(make([]byte, recordHeaderSize), body...))
		must(t, err)
		if err := b.crash(); !errors.Is(err, errDamaged) {
			t.Errorf("%x: got %v, want damage", body, err)
		}
	}
}

func TestP9_AMendedTailIsFlushed(t *testing.T) {
	b := newJournalBench(t)
	next := b.j.lastFile // the start flushes the active file anyway
	tear(next, b.files)
	must(t, b.crash())
	if !isZero(b.files.files[next.id].disk[next.nextOffset:]) || b.j.describeTails() != "" {
		t.Error("the torn record is still there")
	}
}

func TestP9_ToolsReadTheTailOfAnEarlierFile(t *testing.T) {
	for name, c := range map[string]struct {
		change     func(*journalFile, *cutFiles)
		wantReport bool
	}{
		"left by an older version": {tear, false},
		"with a flipped bit":       {func(f *journalFile, files *cutFiles) { files.files[f.id].pending[f.lastOffset+recordHeaderSize] ^= 1 }, true},
	} {
		b := newJournalBench(t)
		b.put(t, entryOf(1, 1))
		c.change(b.j.active, b.files)
		must(t, b.j.rotate())
		b.put(t, entryOf(2, 1))
		j, err := readJournal(b.files, benchPages*journalPage)
		must(t, err)
		if _, err := j.get(1); err != nil || (j.describeTails() != "") != c.wantReport {
			t.Errorf("%s: got %v and the report %q", name, err, j.describeTails())
		}
	}
}

func TestAFullJournalStopsAndStartsOnAFullDisk(t *testing.T) {
	b := newJournalBench(t)
	b.files.failing = func() error { return pathError("write", syscall.ENOSPC) }
	for index := range uint64(2 * (benchPages - 1)) {
		b.put(t, entryOf(index+1, 1))
	}
	must(t, b.j.close())
	if f := b.j.active; f.nextOffset != f.size {
		t.Errorf("the last record ends at %d, want the file's end, %d", f.nextOffset, f.size)
	}
	must(t, b.crash())
	b.j.retry()
	wantError(t, b.j.disk.fullError(), syscall.ENOSPC.Error())
}

func TestTooManyOpenFilesDoNotEndTheProcess(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE} {
		b := newJournalBench(t)
		b.files.failing = func() error { return pathError("open", errno) }
		if _, err := b.j.ensureFileAfter(b.j.lastFile); !errors.Is(err, errno) || b.ended != "" {
			t.Errorf("got %v and exit %q, want only %v", err, b.ended, errno)
		}
	}
}

func TestAStartRemovesUnlistedJournalFiles(t *testing.T) {
	dir := newDir(t, "n1")
	unlisted := filepath.Join(dir, journalName(7))
	must(t, os.WriteFile(unlisted, nil, 0o600))
	must(t, startError(t, dir))
	if _, err := os.Stat(unlisted); err == nil {
		t.Error("the file is still there")
	}
}

func TestTheDiskStaysFullUntilTheListCanBeWritten(t *testing.T) {
	b := newJournalBench(t)
	b.j.disk.noteFull(errInjected)
	b.j.files = &flakyFiles{b.files, 1}
	b.j.retry()
	wantError(t, b.j.disk.fullError(), errInjected.Error())
	b.j.retry()
	must(t, b.j.disk.fullError())
}

func TestP9_NoBitIsCorrectedUnderAnotherHead(t *testing.T) {
	for name, change := range map[string]func(*journalFile, []byte){
		"in the entries of an earlier generation": func(f *journalFile, record []byte) {
			f.generation++
			record[recordHeaderSize] ^= 1
		},
		"in the checksum, beside a wrong magic": func(_ *journalFile, record []byte) {
			record[0] ^= 1
			record[4] ^= 1
		},
	} {
		b := newJournalBench(t)
		b.put(t, entryOf(1, 1))
		active := b.j.active
		before := journalFile{id: active.id, size: active.size, nextOffset: active.nextOffset, generation: active.generation, recordCount: active.recordCount}
		b.put(t, entryOf(2, 1))
		record := b.files.files[before.id].disk[before.nextOffset:]
		change(&before, record)
		if got := before.inspectTail(record); got != nil && got.corrected != nil {
			t.Errorf("a bit was corrected %s", name)
		}
	}
}

func TestP9_RoomIsLeftForThreeRecords(t *testing.T) {
	s := mustOpen(t, newDir(t, "n1"))
	defer s.Close()
	if s.hasRoom([]*raft.Log{{Data: make([]byte, journalFileBytes-3*journalPage)}}) {
		t.Error("entries that may need another file would be written in the background")
	}
}

func TestLeftoversOfAnEarlierGenerationAreNoTornRecord(t *testing.T) {
	for at, magic := range map[int]uint32{journalPage: recordMagic, journalPage - trailerSize: trailerMagic} {
		rest := make([]byte, 2*journalPage)
		binary.LittleEndian.PutUint32(rest[at:], magic)
		if got := (&journalFile{generation: 7}).inspectTail(rest); got != nil {
			t.Errorf("magic %x: got %+v, want no tail", magic, got)
		}
	}
}

func TestP9_ARecordOfOneSectorIsCorrectedWithoutATrailer(t *testing.T) {
	b := newJournalBench(t)
	b.put(t, entryOf(1, 1))
	record := b.files.files[b.j.active.id].pending[b.j.active.lastOffset:]
	record[recordHeaderSize] ^= 1
	clear(record[sectorBytes:])
	j, err := readJournal(b.files, benchPages*journalPage)
	must(t, err)
	_, err = j.get(1)
	must(t, err)
}
