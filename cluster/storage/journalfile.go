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

// A journal file has a fixed size, and all its blocks are written before it is used, so that a
// record needs only one flush of data. It has records, each on pages of its own:
//
//	magic, CRC-32C of what follows, generation, number in the generation, length,
//	log entries, padding, trailer (see journaltail.go)
//
// The first record has no entries. To use the file again, a new generation begins there, which makes
// all earlier records void. A generation is a random number (see newGeneration).
const (
	journalPage    = 4096
	recordMagic    = 0x464a5231
	recordHeadSize = 28
	recordSumFrom  = 8 // the checksum covers the record from here on
	// logBytes is the most that a record needs for an entry beside its data.
	logBytes = 64
)

// blockFile is what a journal needs of a file. WriteAt never extends it, and is
// durable once Sync has returned.
type blockFile interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
	Close() error
}

type journalFile struct {
	f          blockFile
	id         uint32
	size       int64
	at         int64  // where the next record goes
	last       int64  // where the last one is
	generation uint64 // of the records that count
	records    uint32 // in the generation
	tail       *tail  // what replay found behind the last whole record, until it is mended

	truncated atomic.Bool // by somebody else: see noteTruncation
}

// place is where an entry is.
type place struct {
	id        uint32 // of the file
	at, bytes uint32
	sum       uint32 // of these bytes
}

func checksum(parts ...[]byte) (sum uint32) {
	for _, b := range parts {
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), b)
	}
	return sum
}

func padded(n int) int64 { return int64(n+journalPage-1) / journalPage * journalPage }

// begin makes all records void, and starts a generation.
func (j *journalFile) begin(generation uint64) error {
	j.at, j.generation, j.records = 0, generation, 0
	return j.writeEmpty()
}

// writeEmpty writes a record without entries.
func (j *journalFile) writeEmpty() error {
	_, err := j.write(make([]byte, recordHeadSize, journalPage))
	return err
}

// fitting is how many of the entries have room in the file.
func (j *journalFile) fitting(logs []*raft.Log) int {
	room := j.size - j.at - recordHeadSize
	for i, l := range logs {
		if room -= int64(len(l.Data) + len(l.Extensions) + logBytes); room < 0 {
			return i
		}
	}
	return len(logs)
}

// append writes entries as one durable record. The caller has checked with fitting that they fit. It adds
// where they are to places, and returns buf for reuse.
func (j *journalFile) append(logs []*raft.Log, buf []byte, places []place) ([]byte, []place, error) {
	head := append(buf[:0], make([]byte, recordHeadSize)...)
	b, all := j.encode(head, logs, places)
	if !trailerFits(len(b)) {
		// Older versions find the next record by the length, so the entries must reach the next page. A
		// filler does that, and the first entry replaces it. logBytes leaves room for it.
		filler := &raft.Log{Index: logs[0].Index, Data: make([]byte, trailerSize)}
		b, all = j.encode(appendLog(b[:recordHeadSize], filler), logs, places)
	}
	b, err := j.write(b)
	return b, all, err
}

// encode adds entries to the next record, and where they are to places.
func (j *journalFile) encode(b []byte, logs []*raft.Log, places []place) ([]byte, []place) {
	for _, l := range logs {
		from := len(b)
		b = appendLog(b, l)
		places = append(places, place{j.id, uint32(j.at) + uint32(from), uint32(len(b) - from), checksum(b[from:])})
	}
	return b, places
}

// write fills in a record's head and makes the record durable. b begins with room for the head.
func (j *journalFile) write(b []byte) ([]byte, error) {
	length := len(b)
	b = append(b, make([]byte, padded(length)-int64(length))...)
	if length > recordHeadSize {
		copy(b[len(b)-trailerSize:], trailer(j.generation, b[recordHeadSize:length]))
	}
	binary.LittleEndian.PutUint32(b, recordMagic)
	binary.LittleEndian.PutUint64(b[8:], j.generation)
	binary.LittleEndian.PutUint32(b[16:], j.records)
	binary.LittleEndian.PutUint64(b[20:], uint64(length-recordHeadSize))
	binary.LittleEndian.PutUint32(b[4:], checksum(b[recordSumFrom:length]))
	if j.at+int64(len(b)) == j.size {
		j.noteTruncation()
	}
	if _, err := j.f.WriteAt(b, j.at); err != nil {
		return b, err
	}
	if err := j.f.Sync(); err != nil {
		return b, err
	}
	j.last, j.at, j.records = j.at, j.at+int64(len(b)), j.records+1
	return b, nil
}

// rewriteLast writes the last record again. Its flush may have failed before the process ended: the kernel
// then still shows what the disk does not have.
func (j *journalFile) rewriteLast() error {
	b := make([]byte, j.at-j.last)
	if _, err := j.f.ReadAt(b, j.last); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if _, err := j.f.WriteAt(b, j.last); err != nil {
		return err
	}
	return j.f.Sync()
}

var errDamaged = errors.New("the journal is damaged")

// replay calls see with the entries of a generation. A record that cannot be read although a later one
// can is damage. If the last one cannot be read, j.tail says what became of it.
func (j *journalFile) replay(generation uint64, see func(uint64, place) error) error {
	b := make([]byte, j.size)
	if _, err := j.f.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	j.at, j.generation, j.records = 0, generation, 0
	for j.at < j.size {
		r, ok := recordAt(b[j.at:])
		if !ok || r.generation != generation || r.number != j.records {
			break
		}
		if err := j.replayRecord(r, see); err != nil {
			return err
		}
	}
	if j.records == 0 {
		return fmt.Errorf("%w: its first record cannot be read, or is another's", errDamaged)
	}
	for at := j.at; at < j.size; at += journalPage {
		if r, ok := recordAt(b[at:]); ok && r.generation == generation && r.number >= j.records {
			return fmt.Errorf("%w: record %d cannot be read, and record %d can", errDamaged, j.records, r.number)
		}
	}
	j.tail = j.inspectTail(b[j.at:])
	if j.tail == nil || j.tail.corrected == nil {
		return nil
	}
	r, _ := recordAt(j.tail.corrected)
	return j.replayRecord(r, see)
}

// replayRecord calls see with the entries of the next record.
func (j *journalFile) replayRecord(r record, see func(uint64, place) error) error {
	for rest := r.body; len(rest) > 0; {
		l, behind, err := readLog(rest)
		if err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
		entry := rest[:len(rest)-len(behind)]
		from := int(j.at) + recordHeadSize + len(r.body) - len(rest)
		if err := see(l.Index, place{j.id, uint32(from), uint32(len(entry)), checksum(entry)}); err != nil {
			return err
		}
		rest = behind
	}
	j.last, j.at, j.records = j.at, j.at+padded(recordHeadSize+len(r.body)), j.records+1
	return nil
}

// read finds an entry.
func (j *journalFile) read(index uint64, p place) (*raft.Log, error) {
	b := make([]byte, p.bytes)
	if t := j.tail; t != nil && int64(p.at) >= t.at {
		copy(b, t.corrected[int64(p.at)-t.at:])
	} else if _, err := j.f.ReadAt(b, int64(p.at)); err != nil {
		return nil, err
	}
	if checksum(b) != p.sum {
		return nil, fmt.Errorf("%w: entry %d differs from its checksum", errDamaged, index)
	}
	l, _, err := readLog(b)
	return l, err
}

type record struct {
	generation uint64
	number     uint32
	body       []byte
}

// recordAt reads a record, if there is a whole one.
func recordAt(b []byte) (r record, ok bool) {
	if len(b) < recordHeadSize || binary.LittleEndian.Uint32(b) != recordMagic {
		return r, false
	}
	length := binary.LittleEndian.Uint64(b[20:])
	if length > uint64(len(b)-recordHeadSize) {
		return r, false
	}
	end := recordHeadSize + int(length)
	if checksum(b[recordSumFrom:end]) != binary.LittleEndian.Uint32(b[4:]) {
		return r, false
	}
	return record{binary.LittleEndian.Uint64(b[8:]), binary.LittleEndian.Uint32(b[16:]), b[recordHeadSize:end]}, true
}

func appendLog(b []byte, l *raft.Log) []byte {
	b = binary.AppendUvarint(b, l.Index)
	b = binary.AppendUvarint(b, l.Term)
	b = append(b, byte(l.Type))
	var appended int64
	if !l.AppendedAt.IsZero() {
		appended = l.AppendedAt.UnixNano()
	}
	b = binary.AppendVarint(b, appended)
	for _, field := range [][]byte{l.Data, l.Extensions} {
		b = binary.AppendUvarint(b, uint64(len(field)))
		b = append(b, field...)
	}
	return b
}

// readLog reads the first entry of what appendLog has written, whose checksum was right. The entry
// keeps b.
func readLog(b []byte) (l *raft.Log, rest []byte, err error) {
	cut := false
	number := func() uint64 {
		n, used := binary.Uvarint(b)
		if used <= 0 {
			cut = true
			return 0
		}
		b = b[used:]
		return n
	}
	field := func() (f []byte) {
		n := number()
		if cut = cut || n > uint64(len(b)); cut || n == 0 {
			return nil
		}
		f, b = b[:n:n], b[n:]
		return f
	}
	l = &raft.Log{Index: number(), Term: number()}
	if len(b) > 0 {
		l.Type, b = raft.LogType(b[0]), b[1:]
	}
	appended, used := binary.Varint(b)
	if used <= 0 {
		return nil, nil, errors.New("an entry is cut off")
	}
	b = b[used:]
	if appended != 0 {
		l.AppendedAt = time.Unix(0, appended)
	}
	l.Data, l.Extensions = field(), field()
	if cut {
		return nil, nil, errors.New("an entry is longer than its record")
	}
	return l, b, nil
}
