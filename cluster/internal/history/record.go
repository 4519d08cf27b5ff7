// Package history keeps on a node's disk who held each lease, and which writes were refused.
//
// The history decides nothing, so it is not replicated: each node records what it applies. Applying an entry only
// appends to a buffer. Whatever goes wrong after that becomes a gap, which the answers to queries report.
//
// Records are spread over a fixed number of files by the lease's name, and appended. A file that outgrows its share of
// the disk budget is rewritten with fewer records. So there is no search index, in memory or on disk, and a query reads
// few files. A B+tree would write and flush a page for each lease, on the disk that commits wait for.
//
// Words used in this package:
//
//   - A tenure is the time during which one token held a lease. It is open while no end is known.
//   - A refusal is a refused write. Its writer is the lease and holder whose token it carried.
//   - A gap is a range of log entries whose records may be missing.
//   - A marker is a record that stands for missing records. Queries report it as a gap.
package history

import (
	"encoding/binary"
	"hash/crc32"

	"fencepost/fsm/fsmpb"
)

type kind uint8

// These numbers are stored on disk.
const (
	kindTenure  kind = 1 // a grant, the end of that tenure, or both
	kindRefusal kind = 2
	// The remaining kinds are markers. They say that records are missing, up to and including the marker's
	// Record.Index.
	kindTrimmed kind = 3 // one group (see type group) lost its oldest records; Key is their keys' common prefix
	kindEvicted kind = 4 // records of any lease in the file were dropped for lack of space
	kindLost    kind = 5 // records of any lease in the file were lost through damage
)

// A Record is a tenure, a refusal or a marker. Its times are Unix milliseconds by the leader's wall clock, or 0 if they
// are unknown.
type Record struct {
	kind   kind
	Reason fsmpb.Reason // why the tenure ended, or why the write was refused
	Forced bool         // the tenure ended with a forced release
	Token  uint64       // the token of the tenure, or the one that the refused write carried
	Index  uint64       // the entry that ended the tenure or refused the write; 0 for an open tenure
	AtMS   int64        // the time of that entry
	Lease  string       // the lease of Token; "" if it is unknown
	Holder string

	GrantedMS int64 // when the tenure began

	// The remaining fields describe a refusal. Key is the key that was to be written, KeyLease the lease that owned it,
	// and Watermark its watermark. Principal is who sent the write. CurrentHolder and CurrentToken tell who held the
	// writer's lease at that time or, if that lease is unknown, who held KeyLease.
	Key, KeyLease, Principal, CurrentHolder string
	CurrentToken, Watermark                 uint64
}

// position returns the index of the last entry that the record describes. For an open tenure, that is the grant.
func (r *Record) position() uint64 {
	if r.isOpen() {
		return r.Token
	}
	return r.Index
}

func (r *Record) isOpen() bool   { return r.kind == kindTenure && r.Index == 0 }
func (r *Record) isMarker() bool { return r.kind >= kindTrimmed }

// tokenMayBeIssued reports whether a refusal's token may have come from a grant: it was below the index of the
// refusing entry.
func (r *Record) tokenMayBeIssued() bool { return r.Reason != fsmpb.Reason_REASON_NONE }

// A group is a set of records that share a limit on their number when a file grows too large. Within a group, newer
// records displace older ones.
//
// Tenures are grouped by their lease. Refusals are grouped by the pair of the writer's lease and the key's lease. So if
// lease A floods the keys of lease B with refused writes, that displaces only other refusals of A at B's keys.
type group struct {
	lease, keyLease string
	token           uint64 // set only if neither lease is known
}

func (r *Record) group() group {
	// If no lease is known, the refusals of tokens that were never issued all share the group without lease names.
	if r.Lease == "" && r.KeyLease == "" && r.tokenMayBeIssued() {
		return group{token: r.Token}
	}
	return group{lease: r.Lease, keyLease: r.KeyLease}
}

// forcedBit stores Record.Forced in the byte of the reason.
const forcedBit = 0x80

// append appends the record's encoding to b.
func (r *Record) append(b []byte) []byte {
	b = append(b, byte(r.kind), byte(r.Reason))
	if r.Forced {
		b[len(b)-1] |= forcedBit
	}
	b = appendNumbers(b, r.Token, r.Index, uint64(r.AtMS))
	b = appendTexts(b, r.Lease, r.Holder)
	if r.kind == kindTenure {
		return appendNumbers(b, uint64(r.GrantedMS))
	}
	return appendNumbers(appendTexts(b, r.Key, r.KeyLease, r.Principal, r.CurrentHolder), r.CurrentToken, r.Watermark)
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendTexts(b []byte, texts ...string) []byte {
	for _, s := range texts {
		b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
	}
	return b
}

func encode(records []Record) (b []byte) {
	for i := range records {
		b = records[i].append(b)
	}
	return b
}

// decode calls visit with each record in data, and stops at an invalid one. The pointer is valid only during the call.
// The strings of all records share one copy of data.
func decode(data []byte, visit func(*Record)) {
	d := decoder{data: data, text: string(data)}
	var r Record
	for d.at+2 <= len(data) {
		r = Record{kind: kind(data[d.at]), Reason: fsmpb.Reason(data[d.at+1] &^ forcedBit), Forced: data[d.at+1]&forcedBit != 0}
		d.at += 2
		r.Token, r.Index, r.AtMS, r.Lease, r.Holder = d.number(), d.number(), int64(d.number()), d.string(), d.string()
		if r.kind == kindTenure {
			r.GrantedMS = int64(d.number())
		} else {
			r.Key, r.KeyLease, r.Principal, r.CurrentHolder = d.string(), d.string(), d.string(), d.string()
			r.CurrentToken, r.Watermark = d.number(), d.number()
		}
		if d.bad {
			return
		}
		visit(&r)
	}
}

type decoder struct {
	data []byte
	text string // data as a string, from which the records' strings are sliced
	at   int    // the offset of the next byte
	bad  bool   // the data was invalid, or ended too soon
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.data[d.at:])
	if size <= 0 {
		d.bad = true
		return 0
	}
	d.at += size
	return n
}

func (d *decoder) string() string {
	n := d.number()
	if n > uint64(len(d.data)-d.at) {
		d.bad = true
		return ""
	}
	d.at += int(n)
	return d.text[d.at-int(n) : d.at]
}

// A file is a sequence of blocks. Each block has a header of blockHeader bytes, followed by encoded records. The header
// holds:
//
//   - 4 bytes: a checksum of the rest of the block.
//   - 4 bytes: the length of the records.
//   - 8 bytes: a log index, called "through". With this block, the file is complete up to that index: none of its
//     records for the entries up to there remain to be written.
const blockHeader = 16

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// block returns a block with the encoded records, which makes its file complete up to the index through.
func block(through uint64, records []byte) []byte {
	b := append(make([]byte, blockHeader, blockHeader+len(records)), records...)
	binary.LittleEndian.PutUint32(b[4:], uint32(len(records)))
	binary.LittleEndian.PutUint64(b[8:], through)
	binary.LittleEndian.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	return b
}

// unpack returns the encoded records of all blocks before the first damaged one, the log index up to which they are
// complete, and whether the whole file was intact. It overwrites file, whose memory it reuses for the records.
func unpack(file []byte) (records []byte, through uint64, intact bool) {
	records = file[:0]
	for len(file) >= blockHeader {
		end := blockHeader + uint64(binary.LittleEndian.Uint32(file[4:]))
		if end > uint64(len(file)) || binary.LittleEndian.Uint32(file) != crc32.Checksum(file[4:end], castagnoli) {
			break
		}
		through = max(through, binary.LittleEndian.Uint64(file[8:]))
		records, file = append(records, file[blockHeader:end]...), file[end:]
	}
	return records, through, len(file) == 0
}
