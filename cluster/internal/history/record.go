// Package history keeps on a node's disk who held each lease, and which writes were refused.
//
// It decides nothing, so it is not replicated: each node records what it applies. Applying an entry only appends
// to a buffer. Whatever goes wrong after that becomes a gap, which answers report.
//
// Records are spread over a fixed number of files by the lease's name, and appended. A file that outgrows its
// share of the budget is rewritten with less. So there is no index, in memory or on disk, and a query reads
// few files. A B+tree would write and flush a page for each lease, on the disk that commits wait for.
package history

import (
	"encoding/binary"
	"hash/crc32"

	"fencepost/fsm/fsmpb"
)

type kind uint8

// These numbers are stored.
const (
	kindTenure  kind = 1 // a grant, its end, or both
	kindRefusal kind = 2
	// The others say that records are missing, up to and including Index.
	kindTrimmed kind = 3 // of one group; its Key is what their keys begin with
	kindEvicted kind = 4 // of the whole file, for lack of room
	kindLost    kind = 5 // of the whole file, by damage
)

// A Record is a tenure, which is the time that one token held a lease, or a refused write.
// Times are Unix milliseconds by the leader's clock; 0: unknown.
type Record struct {
	kind   kind
	Reason fsmpb.Reason // of the end, or the refusal
	Forced bool         // the end was a release by somebody else
	Token  uint64
	Index  uint64 // of the entry that ended the tenure, or refused the write; 0: no end is known
	AtMS   int64  // of that entry
	Lease  string // that the token is of; "": unknown
	Holder string

	GrantedMS int64

	// Of a refusal.
	Key, KeyLease, Principal, CurrentHolder string
	CurrentToken, Watermark                 uint64
}

// position is the last entry that the record tells of.
func (r *Record) position() uint64 {
	if r.isOpen() {
		return r.Token
	}
	return r.Index
}

func (r *Record) isOpen() bool   { return r.kind == kindTenure && r.Index == 0 }
func (r *Record) isMarker() bool { return r.kind >= kindTrimmed }

// A group is the records that may displace each other. Refusals are grouped by both of their leases, so that
// neither can displace what others wrote to its keys, or its writes to other keys.
type group struct {
	lease, keyLease string
	token           uint64 // only if no lease is known
}

func (r *Record) group() group {
	if r.Lease == "" && r.KeyLease == "" && r.Reason != fsmpb.Reason_REASON_NONE { // else it was never issued
		return group{token: r.Token}
	}
	return group{lease: r.Lease, keyLease: r.KeyLease}
}

// forcedBit is stored in the byte of the reason.
const forcedBit = 0x80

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
	text string // the same bytes
	at   int
	bad  bool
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

// A file is a sequence of blocks: a checksum of the rest (4 bytes), the length of the records (4), the index up to
// which the file is complete with this block (8), and the records.
const blockHeader = 16

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func block(through uint64, records []byte) []byte {
	b := append(make([]byte, blockHeader, blockHeader+len(records)), records...)
	binary.LittleEndian.PutUint32(b[4:], uint32(len(records)))
	binary.LittleEndian.PutUint64(b[8:], through)
	binary.LittleEndian.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
	return b
}

// unpack returns the records of the blocks before the first damaged one, in the memory of file.
func unpack(file []byte) (records []byte, through uint64, whole bool) {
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
