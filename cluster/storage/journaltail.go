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

// This file decides what to do if the last record of a journal file is unreadable at startup. There are two possible
// causes. If a crash tore the write, the record was never acknowledged, and can be dropped. If the record was
// damaged later, it may have been acknowledged, and the node must not drop it (P9). Some damage, such as a single
// flipped bit, can be corrected.
//
// A record consists of a header, the entries, and padding up to whole pages of journalPage bytes (see padded). The
// header has recordHeaderSize bytes:
//
//	bytes 0-3    recordMagic
//	bytes 4-7    the checksum (CRC-32C), from byte 8 (recordSumFrom) to the end of the entries
//	bytes 8-15   the generation
//	bytes 16-19  the record's number in the file, from 0
//	bytes 20-27  the length of the entries

// sectorBytes is the size of a disk sector.
//
// A disk writes each sector completely or not at all, and in a reused file, an unwritten sector can hold anything.
// So an error in the second or a later sector of a record may be due to a torn write. The first sector is
// different: if its header has the current, random generation, the sector was written, so an error in it proves damage.
const sectorBytes = 512

// Each record with entries has a trailer at the end of its last page:
//
//	magic, CRC-32 (IEEE) of the entries, generation
//
// The trailer shows that a record existed even if its header is lost, and its independent checksum confirms the
// correction of a flipped bit. Fencepost 0.2.0 and older write no trailer, and treat one as padding.
const (
	trailerMagic = 0x464a5431
	trailerSize  = 16
)

// A tail is what remains of an unreadable record after the last intact record of a file.
type tail struct {
	at, end int64 // the record's byte range in the file; for a dropped record, up to the last page that is not zero
	damaged bool  // a torn write can't explain the error
	// corrected is the repaired record, whose entries are then part of the log. It is nil if the record is
	// dropped.
	corrected []byte
}

// describe returns a sentence about the tail of file id: what was wrong, and whether the record was corrected or
// dropped.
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

// trailer returns the trailer of a record with these encoded entries.
func trailer(generation uint64, entries []byte) []byte {
	b := binary.LittleEndian.AppendUint32(make([]byte, 0, trailerSize), trailerMagic)
	b = binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(entries))
	return binary.LittleEndian.AppendUint64(b, generation)
}

// trailerFits reports whether the last page of a record of this length has room for a trailer.
func trailerFits(length int) bool { return padded(length)-int64(length) >= trailerSize }

// inspectTail examines rest, the bytes after the last intact record, and tries to correct a record there. It
// returns nil if rest shows no trace of a record of the current generation.
func (f *journalFile) inspectTail(rest []byte) *tail {
	if len(rest) == 0 {
		return nil
	}
	// Try to correct the header first. If that works, the record was damaged, because a torn write can't explain it.
	corrected, damaged := f.correctHeader(rest), true
	if corrected == nil {
		corrected, damaged = f.correctEntries(rest)
	}
	if corrected != nil {
		// A record without entries only marks a clean stop, so its damage loses nothing.
		r, _ := recordAt(corrected)
		damaged = damaged && len(r.body) > 0
		return &tail{at: f.nextOffset, end: f.nextOffset + int64(len(corrected)), damaged: damaged, corrected: corrected}
	}
	if !f.showsRecord(rest) {
		return nil
	}
	// The record can't be corrected, and its length can't be trusted. So the tail includes all but the trailing
	// zeros.
	used := len(bytes.TrimRight(rest, "\x00"))
	return &tail{at: f.nextOffset, end: f.nextOffset + padded(used), damaged: f.firstSectorDamaged(rest)}
}

// expectedHeader returns the header that the next record should have. The magic, generation and number are known. The
// checksum and length are not, so they are copied from the header at the start of b.
func (f *journalFile) expectedHeader(b []byte) []byte {
	head := slices.Clone(b[:recordHeaderSize])
	binary.LittleEndian.PutUint32(head, recordMagic)
	binary.LittleEndian.PutUint64(head[8:], f.generation)
	binary.LittleEndian.PutUint32(head[16:], f.recordCount)
	return head
}

// correctHeader returns the corrected pages of the record at the start of b if only its header is wrong, and otherwise
// nil. It can correct one of two things:
//   - any error in the fields whose values are known in advance: the magic, the generation and the number;
//   - one flipped bit in the checksum or the length.
//
// A correction must make the checksum match. The checksum covers the generation, so a match also proves that the
// first sector was written.
func (f *journalFile) correctHeader(b []byte) []byte {
	head := f.expectedHeader(b)
	storedSum, length := binary.LittleEndian.Uint32(head[4:]), binary.LittleEndian.Uint64(head[20:])
	lengths, maxWrongBits := []uint64{length}, 0 // the lengths to try, and how many bits may have flipped
	// Try single-bit errors only if the known fields are right, because each guess could match by chance.
	if bytes.HasPrefix(b, head) {
		maxWrongBits = 1
		for bit := range 64 {
			lengths = append(lengths, length^(1<<bit))
		}
	}
	for _, candidate := range lengths {
		if candidate > uint64(len(b)-recordHeaderSize) {
			continue
		}
		end := recordHeaderSize + int(candidate)
		binary.LittleEndian.PutUint64(head[20:], candidate)
		sum := checksum(head[recordSumFrom:], b[recordHeaderSize:end])
		// Count the bits in which the stored checksum and length differ from the ones that this candidate needs.
		if bits.OnesCount32(sum^storedSum)+bits.OnesCount64(candidate^length) <= maxWrongBits {
			binary.LittleEndian.PutUint32(head[4:], sum)
			return slices.Concat(head, b[recordHeaderSize:padded(end)])
		}
	}
	return nil
}

// correctEntries returns the corrected pages of the record at the start of b if exactly one bit of its entries is
// wrong, and otherwise nil.
//
// damaged is true only if that bit is in the first sector. In a later sector, the cause could also be a torn write:
// the sector was never written, and its old contents happen to differ in just that bit. The corrected record is right
// whatever the cause was.
func (f *journalFile) correctEntries(b []byte) (corrected []byte, damaged bool) {
	length := binary.LittleEndian.Uint64(b[20:])
	// The header must be the expected one, and its length must fit into the file.
	if !bytes.HasPrefix(b, f.expectedHeader(b)) || length > uint64(len(b)-recordHeaderSize) {
		return nil, false
	}
	end := recordHeaderSize + int(length)
	bit, found := flippedBit(int(length), checksum(b[recordSumFrom:end])^binary.LittleEndian.Uint32(b[4:]))
	if !found {
		return nil, false
	}
	at := recordHeaderSize + bit/8
	corrected = slices.Clone(b[:padded(end)])
	corrected[at] ^= 1 << (bit % 8)
	// By chance, one in 500 torn records of 1 MiB looks as if one bit had flipped. Only a record of several sectors
	// can be torn. So for such a record, the second checksum, in the trailer, must confirm the correction.
	if end > sectorBytes && !bytes.HasSuffix(corrected, trailer(f.generation, corrected[recordHeaderSize:end])) {
		return nil, false
	}
	return corrected, at < sectorBytes
}

// flippedBit finds the single bit whose flip explains a wrong CRC-32C. difference is the XOR of the computed and the
// stored checksum. The search covers the last size bytes of the checksummed data, and bit counts from their start.
//
// A CRC is linear, so the effect of a flipped bit on the checksum depends only on the bit's distance from the end.
// The loop goes backwards from the last bit, and computes each bit's effect from that of the bit after it.
func flippedBit(size int, difference uint32) (bit int, found bool) {
	effect := uint32(1)
	for bit := size*8 - 1; bit >= 0; bit-- {
		effect = effect>>1 ^ (effect&1)*crc32.Castagnoli // one step of the CRC computation
		if effect == difference {
			return bit, true
		}
	}
	return 0, false
}

// firstSectorDamaged reports whether the first sector of the unreadable record in b is provably damaged. The header
// must be the expected one, which shows that the sector was written. Then either of these proves damage:
//   - The length in the header reaches beyond the file.
//   - The whole record lies within that sector, so no unwritten sector can explain its wrong checksum.
func (f *journalFile) firstSectorDamaged(b []byte) bool {
	if !bytes.HasPrefix(b, f.expectedHeader(b)) {
		return false
	}
	length := binary.LittleEndian.Uint64(b[20:])
	if length > uint64(len(b)-recordHeaderSize) {
		return true
	}
	end := recordHeaderSize + int(length)
	// As an exception, a record that ends in zeros proves nothing: some storage, unlike a normal disk, can stop
	// writing in the middle of a sector. Test the second-to-last byte, because the last one is zero anyway. (It is
	// the length of an entry's Extensions, which are empty.)
	return end <= sectorBytes && b[end-2] != 0
}

// showsRecord reports whether b has a trace of a record of the current generation. There are two kinds of trace:
//   - A page has a header or a trailer with that generation.
//   - The first sector is all zeros, but data follows. This counts only if b has no records of an earlier generation.
//     b then started as zeros, so the data must be from a record whose first sector was not written.
func (f *journalFile) showsRecord(b []byte) bool {
	reused := false // b has a header or trailer of an earlier generation
	for page := range slices.Chunk(b, journalPage) {
		last := page[journalPage-trailerSize:] // where a trailer would be; like a header, it has the generation at byte 8
		if binary.LittleEndian.Uint64(page[8:]) == f.generation || binary.LittleEndian.Uint64(last[8:]) == f.generation {
			return true
		}
		reused = reused || binary.LittleEndian.Uint32(page) == recordMagic || binary.LittleEndian.Uint32(last) == trailerMagic
	}
	return !reused && isZero(b[:sectorBytes]) && !isZero(b)
}

func isZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// repairTail writes the corrected record to the file, or overwrites the dropped record with zeros. Otherwise the
// next start would find the same remains again, possibly mixed with those of another torn write.
func (f *journalFile) repairTail() error {
	b := f.tail.corrected
	if b == nil {
		b = make([]byte, f.tail.end-f.tail.at)
	}
	if _, err := f.file.WriteAt(b, f.tail.at); err != nil {
		return err
	}
	if err := f.file.Sync(); err != nil {
		return err
	}
	f.tail = nil
	return nil
}

// refuseDamagedTail returns an error if a tail is provably damaged, even if it could be corrected. A starting node
// calls it, because it must not vote or acknowledge with a damaged log. Recovery and the debug tools skip this
// check.
func (j *journal) refuseDamagedTail() error {
	for _, f := range j.list {
		if f.tail != nil && f.tail.damaged {
			return f.tailError()
		}
	}
	return nil
}

// tailError returns the error for a file whose tail is provably damaged.
func (f *journalFile) tailError() error {
	return fmt.Errorf("%s: %w: its last record, at byte %d, has changed since it was written, and may have been acknowledged",
		journalName(f.id), errDamaged, f.tail.at)
}

// checkEarlierTails checks the tails of the files before the active one, and returns an error if one is damaged and
// can't be corrected.
//
// No write to those files was in progress at the last stop. Still, one may have a tail that looks torn, because
// Fencepost 0.2.0 and older dropped torn records without erasing them. Such a tail is ignored.
func (j *journal) checkEarlierTails() error {
	for _, f := range j.list[:max(0, slices.Index(j.list, j.active))] {
		switch {
		case f.tail == nil, f.tail.corrected != nil: // no tail, or a corrected one
		case f.tail.damaged:
			return f.tailError()
		default:
			f.tail = nil
		}
	}
	return nil
}

// repairTails logs a warning for each tail, and repairs its file.
func (j *journal) repairTails() error {
	_, lastIndex := j.bounds()
	for _, f := range j.list {
		if f.tail == nil {
			continue
		}
		j.disk.log.Warn("the journal ends in a torn or damaged record", "found", f.tail.describe(f.id), "last_raft_index", lastIndex)
		if err := f.repairTail(); err != nil {
			return err
		}
	}
	return nil
}

// describeTails returns the descriptions of all tails, or "" if there are none.
func (j *journal) describeTails() string {
	var all []string
	for _, f := range j.list {
		if f.tail != nil {
			all = append(all, f.tail.describe(f.id))
		}
	}
	return strings.Join(all, "; ")
}
