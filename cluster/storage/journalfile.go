package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// This file defines the format of one journal file, and reads and writes it.
//
// A journal file has a fixed size. All its blocks are written before it is used, so an append needs only one flush
// of data. Each append writes one record, which starts at a page boundary and is padded to whole pages:
//
//	bytes 0-3    recordMagic
//	bytes 4-7    CRC-32C of the rest of the header and the entries
//	bytes 8-15   generation
//	bytes 16-19  number of the record within its generation, from 0
//	bytes 20-27  length of the entries
//	then         log entries, padding, and a trailer
//
// The trailer is the last trailerSize bytes of a record that has entries. It repeats the generation, and has a
// second checksum. That helps to recognize and correct a damaged record (see journaltail.go).
//
// The generation is a random number that identifies the file's current use. To reuse a file,
// the journal overwrites the first record, which never has entries, with one of a new generation. That invalidates
// all older records without erasing them.
const (
	journalPage      = 4096 // the size of a page, in bytes
	recordMagic      = 0x464a5231
	recordHeaderSize = 28 // the size of a record's header, in bytes
	recordSumFrom    = 8  // the offset in a record at which the checksummed bytes begin
	// entryOverhead is an upper bound on the bytes that an encoded entry needs in addition to its data.
	entryOverhead = 64
)

// blockFile is the storage under a journalFile. The journal never writes beyond its end. A write is durable once
// Sync has returned.
type blockFile interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Close() error
}

// journalFile is one open file of the journal.
type journalFile struct {
	file        blockFile
	id          uint32
	size        int64
	nextOffset  int64  // where the next record begins
	lastOffset  int64  // where the last record begins
	generation  uint64 // the current generation; records of any other are ignored
	recordCount uint32 // how many records the current generation has
	// tail describes an unreadable last record that replay has found. It is nil if there is none, and once the record
	// has been corrected or erased on disk.
	tail *tail

	truncated atomic.Bool // noteTruncation has seen that another process truncated the file
}

// A location says where an encoded entry lies on disk.
type location struct {
	fileID         uint32
	offset, length uint32 // within that file, in bytes
	sum            uint32 // the checksum of the encoded entry
}

// checksum returns the CRC-32C of the concatenated parts.
func checksum(parts ...[]byte) (sum uint32) {
	for _, b := range parts {
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), b)
	}
	return sum
}

// padded rounds n up to whole pages.
func padded(n int) int64 { return int64(n+journalPage-1) / journalPage * journalPage }

// beginGeneration starts a new generation by writing its first record, which invalidates all records in the file.
func (f *journalFile) beginGeneration(generation uint64) error {
	f.nextOffset, f.generation, f.recordCount = 0, generation, 0
	return f.writeEmpty()
}

// writeEmpty writes a record without entries.
func (f *journalFile) writeEmpty() error {
	_, err := f.write(make([]byte, recordHeaderSize, journalPage))
	return err
}

// countFitting returns how many of the entries, counted from the first, fit into the rest of the file.
func (f *journalFile) countFitting(logs []*raft.Log) int {
	room := f.size - f.nextOffset - recordHeaderSize
	for i, l := range logs {
		if room -= int64(len(l.Data) + len(l.Extensions) + entryOverhead); room < 0 {
			return i
		}
	}
	return len(logs)
}

// append writes entries as one durable record. The caller has checked with countFitting that they fit. append
// encodes the record into buf, and returns the buffer for reuse. It also returns locations, extended by those of the
// entries.
func (f *journalFile) append(logs []*raft.Log, buf []byte, locations []location) ([]byte, []location, error) {
	// Leave space for the header, which write fills in.
	head := append(buf[:0], make([]byte, recordHeaderSize)...)
	b, newLocations := f.encode(head, logs, locations)
	if !trailerFits(len(b)) {
		// The entries leave no room for the trailer in their last page, so the record needs another page. Padding
		// alone can't add that page, because older versions of Fencepost find the next record from the length of the
		// entries. So lengthen the entries: put a dummy entry, the filler, in front of them.
		//
		// The filler has the same index as the first real entry, so that entry replaces it at replay. The file has
		// space for the filler, because countFitting overestimates each entry (entryOverhead).
		filler := &raft.Log{Index: logs[0].Index, Data: make([]byte, trailerSize)}
		b, newLocations = f.encode(appendLog(b[:recordHeaderSize], filler), logs, locations)
	}
	b, err := f.write(b)
	return b, newLocations, err
}

// encode appends the encoded entries to b, which holds the start of the next record. It also appends each entry's
// location to locations.
func (f *journalFile) encode(b []byte, logs []*raft.Log, locations []location) ([]byte, []location) {
	for _, l := range logs {
		from := len(b)
		b = appendLog(b, l)
		locations = append(locations, location{f.id, uint32(f.nextOffset) + uint32(from), uint32(len(b) - from), checksum(b[from:])})
	}
	return b, locations
}

// write adds the header, padding and trailer to a record, writes it, and flushes it. b must consist of
// recordHeaderSize bytes for the header, followed by the encoded entries. write returns the padded buffer.
func (f *journalFile) write(b []byte) ([]byte, error) {
	length := len(b)
	b = append(b, make([]byte, padded(length)-int64(length))...)
	if length > recordHeaderSize { // the record has entries
		copy(b[len(b)-trailerSize:], trailer(f.generation, b[recordHeaderSize:length]))
	}
	binary.LittleEndian.PutUint32(b, recordMagic)
	binary.LittleEndian.PutUint64(b[8:], f.generation)
	binary.LittleEndian.PutUint32(b[16:], f.recordCount)
	binary.LittleEndian.PutUint64(b[20:], uint64(length-recordHeaderSize))
	binary.LittleEndian.PutUint32(b[4:], checksum(b[recordSumFrom:length]))
	// If another process has truncated the file, a write to the last page restores the file's size, and hides the
	// loss. So before such a write, check the size, and remember the result in f.truncated.
	if f.nextOffset+int64(len(b)) == f.size {
		f.noteTruncation()
	}
	if _, err := f.file.WriteAt(b, f.nextOffset); err != nil {
		return b, err
	}
	if err := f.file.Sync(); err != nil {
		return b, err
	}
	f.lastOffset, f.nextOffset, f.recordCount = f.nextOffset, f.nextOffset+int64(len(b)), f.recordCount+1
	return b, nil
}

// rewriteLast writes and flushes the last record again, at startup. The previous process may have exited because
// this record's flush failed. The page cache then still returns the record, although the disk does not have it.
func (f *journalFile) rewriteLast() error {
	b := make([]byte, f.nextOffset-f.lastOffset)
	if _, err := f.file.ReadAt(b, f.lastOffset); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if _, err := f.file.WriteAt(b, f.lastOffset); err != nil {
		return err
	}
	return f.file.Sync()
}

var errDamaged = errors.New("the journal is damaged")

// replay calls visit with the index and location of each entry of the given generation, and positions the file after
// its last record.
//
// It returns errDamaged if an unreadable record is followed by a readable one. If only the last record is unreadable,
// replay describes it in f.tail. If that record can be corrected, replay visits its entries too.
func (f *journalFile) replay(generation uint64, visit func(uint64, location) error) error {
	b := make([]byte, f.size)
	if _, err := f.file.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	f.nextOffset, f.generation, f.recordCount = 0, generation, 0
	for f.nextOffset < f.size {
		r, ok := recordAt(b[f.nextOffset:])
		if !ok || r.generation != generation || r.number != f.recordCount {
			break
		}
		if err := f.replayRecord(r, visit); err != nil {
			return err
		}
	}
	if f.recordCount == 0 {
		return fmt.Errorf("%w: its first record cannot be read, or is another's", errDamaged)
	}
	// A later record of this generation proves that the log did not end here.
	for at := f.nextOffset; at < f.size; at += journalPage {
		if r, ok := recordAt(b[at:]); ok && r.generation == generation && r.number >= f.recordCount {
			return fmt.Errorf("%w: record %d cannot be read, and record %d can", errDamaged, f.recordCount, r.number)
		}
	}
	// Look for an unreadable last record, and replay it if it can be corrected.
	f.tail = f.inspectTail(b[f.nextOffset:])
	if f.tail == nil || f.tail.corrected == nil {
		return nil
	}
	r, _ := recordAt(f.tail.corrected)
	return f.replayRecord(r, visit)
}

// replayRecord calls visit for each entry of r, the record at f.nextOffset, and advances that offset past it.
func (f *journalFile) replayRecord(r record, visit func(uint64, location) error) error {
	for rest := r.body; len(rest) > 0; {
		l, remaining, err := readLog(rest)
		if err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
		entry := rest[:len(rest)-len(remaining)]
		offset := int(f.nextOffset) + recordHeaderSize + len(r.body) - len(rest)
		if err := visit(l.Index, location{f.id, uint32(offset), uint32(len(entry)), checksum(entry)}); err != nil {
			return err
		}
		rest = remaining
	}
	f.lastOffset, f.nextOffset, f.recordCount = f.nextOffset, f.nextOffset+padded(recordHeaderSize+len(r.body)), f.recordCount+1
	return nil
}

// read reads the entry at loc, and verifies its checksum.
func (f *journalFile) read(index uint64, loc location) (*raft.Log, error) {
	b := make([]byte, loc.length)
	// If the entry is in the unreadable last record, which begins at offset t.at, take it from the corrected copy.
	if t := f.tail; t != nil && int64(loc.offset) >= t.at {
		copy(b, t.corrected[int64(loc.offset)-t.at:])
	} else if _, err := f.file.ReadAt(b, int64(loc.offset)); err != nil {
		return nil, err
	}
	if checksum(b) != loc.sum {
		return nil, fmt.Errorf("%w: entry %d differs from its checksum", errDamaged, index)
	}
	l, _, err := readLog(b)
	return l, err
}

// record is a decoded record. Its body holds the encoded entries.
type record struct {
	generation uint64
	number     uint32
	body       []byte
}

// recordAt decodes the record at the start of b. ok is false unless there is a complete one with a valid checksum.
func recordAt(b []byte) (r record, ok bool) {
	if len(b) < recordHeaderSize || binary.LittleEndian.Uint32(b) != recordMagic {
		return r, false
	}
	length := binary.LittleEndian.Uint64(b[20:])
	if length > uint64(len(b)-recordHeaderSize) {
		return r, false
	}
	end := recordHeaderSize + int(length)
	if checksum(b[recordSumFrom:end]) != binary.LittleEndian.Uint32(b[4:]) {
		return r, false
	}
	return record{binary.LittleEndian.Uint64(b[8:]), binary.LittleEndian.Uint32(b[16:]), b[recordHeaderSize:end]}, true
}

// appendLog appends the encoding of an entry to b.
func appendLog(b []byte, l *raft.Log) []byte {
	b = binary.AppendUvarint(b, l.Index)
	b = binary.AppendUvarint(b, l.Term)
	b = append(b, byte(l.Type))
	var appendedNanos int64 // since the Unix epoch; 0 if unknown
	if !l.AppendedAt.IsZero() {
		appendedNanos = l.AppendedAt.UnixNano()
	}
	b = binary.AppendVarint(b, appendedNanos)
	for _, field := range [][]byte{l.Data, l.Extensions} {
		b = binary.AppendUvarint(b, uint64(len(field)))
		b = append(b, field...)
	}
	return b
}

// readLog decodes the first entry in b, as appendLog encoded it, and returns the remaining bytes. The caller has
// verified the checksum. The entry's Data and Extensions point into b.
func readLog(b []byte) (l *raft.Log, rest []byte, err error) {
	// number and field each consume one item from the start of b: a varint, or a length and that many bytes. If b is
	// too short, they set truncated.
	truncated := false
	number := func() uint64 {
		n, used := binary.Uvarint(b)
		if used <= 0 {
			truncated = true
			return 0
		}
		b = b[used:]
		return n
	}
	field := func() (f []byte) {
		n := number()
		if truncated = truncated || n > uint64(len(b)); truncated || n == 0 {
			return nil
		}
		f, b = b[:n:n], b[n:]
		return f
	}
	l = &raft.Log{Index: number(), Term: number()}
	if len(b) > 0 {
		l.Type, b = raft.LogType(b[0]), b[1:]
	}
	appendedNanos, used := binary.Varint(b)
	if used <= 0 {
		return nil, nil, errors.New("an entry is cut off")
	}
	b = b[used:]
	if appendedNanos != 0 {
		l.AppendedAt = time.Unix(0, appendedNanos)
	}
	l.Data, l.Extensions = field(), field()
	if truncated {
		return nil, nil, errors.New("an entry is longer than its record")
	}
	return l, b, nil
}
