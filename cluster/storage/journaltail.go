package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"
	"slices"
	"strings"
)

// After a crash, the last record of a journal file may be unreadable. If its write was torn, it was
// never acknowledged and can be dropped. If it was damaged later, it may have been acknowledged (P9).
//
// A disk writes each sector whole or not at all, and an unwritten sector of a reused file can hold
// anything. So only the first sector of a record can prove damage: the random generation in its head
// shows that it was written.
const sectorBytes = 512

// A trailer is at the end of the last page of a record that has entries:
//
//	magic, CRC-32 (IEEE) of the entries, generation
//
// It shows that a record was there when the head is gone, and it confirms the correction of a bit.
// Versions up to 0.2.0 write none, and take it for padding.
const (
	trailerMagic = 0x464a5431
	trailerSize  = 16
)

// A tail is what remains of an unreadable record behind the last whole one of a file.
type tail struct {
	at, end int64 // its pages; for a record that is lost, all that may belong to it
	damaged bool  // no torn write can have caused it
	// corrected is the whole record, if it could be worked out. Its entries are then in the log.
	corrected []byte
}

// describe says what was found, and what becomes of the record in a log that is read all the same.
func (t *tail) describe(id uint32) string {
	where := fmt.Sprintf("the last record of %s, at byte %d,", journalName(id), t.at)
	switch {
	case t.corrected != nil:
		return where + " differed from its checksum, and was corrected"
	case t.damaged:
		return where + " is damaged, and was dropped: it may have been acknowledged"
	default:
		return where + " is incomplete, and was dropped: a crash tore its write, or it was damaged"
	}
}

func trailer(generation uint64, entries []byte) []byte {
	b := binary.LittleEndian.AppendUint32(make([]byte, 0, trailerSize), trailerMagic)
	b = binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(entries))
	return binary.LittleEndian.AppendUint64(b, generation)
}

// trailerFits says whether the last page of a record of this length has room for a trailer.
func trailerFits(length int) bool { return padded(length)-int64(length) >= trailerSize }

// inspectTail looks at rest, the bytes behind the last whole record. It returns nil if they show no
// record of this generation.
func (j *journalFile) inspectTail(rest []byte) *tail {
	if len(rest) == 0 {
		return nil
	}
	corrected, damaged := j.correctHead(rest), true
	if corrected == nil {
		corrected, damaged = j.correctEntries(rest)
	}
	if corrected != nil {
		r, _ := recordAt(corrected)
		damaged = damaged && len(r.body) > 0 // the mark of a clean stop holds nothing that could be lost
		return &tail{at: j.at, end: j.at + int64(len(corrected)), damaged: damaged, corrected: corrected}
	}
	if !j.showsRecord(rest) {
		return nil
	}
	used := len(bytes.TrimRight(rest, "\x00"))
	return &tail{at: j.at, end: j.at + padded(used), damaged: j.firstSectorDamaged(rest)}
}

// nextHead is the head that the next record would have, with the checksum and length of the one in b.
func (j *journalFile) nextHead(b []byte) []byte {
	head := slices.Clone(b[:recordHeadSize])
	binary.LittleEndian.PutUint32(head, recordMagic)
	binary.LittleEndian.PutUint64(head[8:], j.generation)
	binary.LittleEndian.PutUint32(head[16:], j.records)
	return head
}

// correctHead returns the pages of the record in b if only its head is wrong: the magic, generation
// or number, which are known, or one bit of the checksum or length. The checksum covers the
// generation, so a match shows that the first sector was written.
func (j *journalFile) correctHead(b []byte) []byte {
	head := j.nextHead(b)
	stored, length := binary.LittleEndian.Uint32(head[4:]), binary.LittleEndian.Uint64(head[20:])
	lengths, wrongBits := []uint64{length}, 0
	if bytes.HasPrefix(b, head) { // guess only for a head of ours: each guess could match by chance
		wrongBits = 1
		for bit := range 64 {
			lengths = append(lengths, length^(1<<bit))
		}
	}
	for _, try := range lengths {
		if try > uint64(len(b)-recordHeadSize) {
			continue
		}
		end := recordHeadSize + int(try)
		binary.LittleEndian.PutUint64(head[20:], try)
		sum := checksum(head[recordSumFrom:], b[recordHeadSize:end])
		if bits.OnesCount32(sum^stored)+bits.OnesCount64(try^length) <= wrongBits {
			binary.LittleEndian.PutUint32(head[4:], sum)
			return slices.Concat(head, b[recordHeadSize:padded(end)])
		}
	}
	return nil
}

// correctEntries returns the pages of the record in b if one bit of its entries is wrong. That is
// damage for certain only in the first sector: a later one may be unwritten, and have differed in just
// that bit. The corrected record is right in both cases.
func (j *journalFile) correctEntries(b []byte) (corrected []byte, damaged bool) {
	length := binary.LittleEndian.Uint64(b[20:])
	if !bytes.HasPrefix(b, j.nextHead(b)) || length > uint64(len(b)-recordHeadSize) {
		return nil, false
	}
	end := recordHeadSize + int(length)
	bit, found := flippedBit(int(length), checksum(b[recordSumFrom:end])^binary.LittleEndian.Uint32(b[4:]))
	if !found {
		return nil, false
	}
	at := recordHeadSize + bit/8
	corrected = slices.Clone(b[:padded(end)])
	corrected[at] ^= 1 << (bit % 8)
	// A torn record of 1 MiB seems to have one flipped bit once in 500 times, so a second checksum must agree.
	if end > sectorBytes && !bytes.HasSuffix(corrected, trailer(j.generation, corrected[recordHeadSize:end])) {
		return nil, false
	}
	return corrected, at < sectorBytes
}

// flippedBit finds the one bit in the last size bytes of a message that changes its CRC-32C by
// difference. A CRC is linear, so a bit's effect depends only on its distance from the end.
func flippedBit(size int, difference uint32) (bit int, found bool) {
	effect := uint32(1)
	for bit := size*8 - 1; bit >= 0; bit-- {
		effect = effect>>1 ^ (effect&1)*crc32.Castagnoli
		if effect == difference {
			return bit, true
		}
	}
	return 0, false
}

// firstSectorDamaged says that the first sector of the unreadable record in b was written, and is
// wrong all the same: its length is impossible, or the record has no other sector.
func (j *journalFile) firstSectorDamaged(b []byte) bool {
	if !bytes.HasPrefix(b, j.nextHead(b)) {
		return false
	}
	length := binary.LittleEndian.Uint64(b[20:])
	if length > uint64(len(b)-recordHeadSize) {
		return true
	}
	end := recordHeadSize + int(length)
	// Zeros at its end may come from storage that stopped in the middle of a sector. The last byte is zero anyway.
	return end <= sectorBytes && b[end-2] != 0
}

// showsRecord says whether b has a trace of a record of this generation: a head or a trailer. In a
// file that has not been reused, so is any data behind an unwritten first sector.
func (j *journalFile) showsRecord(b []byte) bool {
	reused := false
	for page := range slices.Chunk(b, journalPage) {
		last := page[journalPage-trailerSize:]
		if binary.LittleEndian.Uint64(page[8:]) == j.generation || binary.LittleEndian.Uint64(last[8:]) == j.generation {
			return true
		}
		reused = reused || binary.LittleEndian.Uint32(page) == recordMagic || binary.LittleEndian.Uint32(last) == trailerMagic
	}
	return !reused && isZero(b[:sectorBytes]) && !isZero(b)
}

func isZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// mendTail writes the corrected record, or erases the dropped one. Otherwise the next start would
// find it again, or mixed with the next torn write.
func (j *journalFile) mendTail() error {
	b := j.tail.corrected
	if b == nil {
		b = make([]byte, j.tail.end-j.tail.at)
	}
	if _, err := j.f.WriteAt(b, j.tail.at); err != nil {
		return err
	}
	if err := j.f.Sync(); err != nil {
		return err
	}
	j.tail = nil
	return nil
}

// refuseDamagedTail is for a node, which must not vote or acknowledge with a damaged log. Tools read on.
func (j *journal) refuseDamagedTail() error {
	for _, f := range j.list {
		if f.tail != nil && f.tail.damaged {
			return f.tailError()
		}
	}
	return nil
}

func (j *journalFile) tailError() error {
	return fmt.Errorf("%s: %w: its last record, at byte %d, has changed since it was written, and may have been acknowledged",
		journalName(j.id), errDamaged, j.tail.at)
}

// checkEarlierTails looks at the files before the active one, where no write was under way. Versions
// up to 0.2.0 left torn records there, which they had dropped.
func (j *journal) checkEarlierTails() error {
	for _, f := range j.list[:max(0, slices.Index(j.list, j.active))] {
		switch {
		case f.tail == nil, f.tail.corrected != nil:
		case f.tail.damaged:
			return f.tailError()
		default:
			f.tail = nil
		}
	}
	return nil
}

// mendTails logs the tails, and then puts the files in order.
func (j *journal) mendTails() error {
	_, last := j.bounds()
	for _, f := range j.list {
		if f.tail == nil {
			continue
		}
		j.disk.log.Warn("the journal ends in a torn or damaged record", "found", f.tail.describe(f.id), "last_raft_index", last)
		if err := f.mendTail(); err != nil {
			return err
		}
	}
	return nil
}

// describeTails has a sentence for each tail.
func (j *journal) describeTails() string {
	var all []string
	for _, f := range j.list {
		if f.tail != nil {
			all = append(all, f.tail.describe(f.id))
		}
	}
	return strings.Join(all, "; ")
}
