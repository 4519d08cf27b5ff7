package fsm

import (
	"encoding/binary"
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

// This file defines how leases, keys, tokens and deadlines are stored in internal/table. To save memory, that package
// packs each record into a row: a string of fields, filed under a name. A record for which the pack function writes
// nothing is kept as an ordinary Go value.
//
// A pack function appends fields to a table.Packed. The matching read method takes them from a table.Fields, and must
// do so in the same order: each call of Flag, Number or Text consumes the next field, also inside a struct literal.

// cachedRecords is how many recently changed records a table keeps unpacked.
const cachedRecords = 4096

func newLeases() *table.Table[Lease] { return table.New(cachedRecords, packLease, readLease) }
func newKeys() *table.Table[Key]     { return table.New(cachedRecords, packKey, readKey) }

func readLease(name, row string) *Lease { return new(leaseParts).read(name, row) }
func readKey(key, row string) *Key      { return new(Key).read(key, row) }

// packLease packs an exclusive lease that has exactly one Holder to store: either a current holder, or a former one. It
// writes nothing for any other lease.
func packLease(p *table.Packed, l *Lease) {
	var h *Holder
	switch holders := len(l.Holders); {
	case l.Slots == 1 && holders == 1 && l.former == nil:
		h = l.Holders[0]
	case l.Slots == 1 && holders == 0 && l.former != nil:
		h = l.former
	default:
		return
	}
	p.Flag(l.HasHolders())
	p.Numbers(l.LastToken, l.GraceUntilMS, uint64(l.formerEndReason), l.removeAtMS)
	p.Numbers(h.TTLMS, h.DeadlineMS, h.GraceMS, h.Renewals, h.Token, h.Take, h.Previous)
	p.Texts(h.Holder, h.Principal, string(h.requestKey))
	for _, pair := range h.Metadata {
		p.Texts(pair.Key, pair.Value)
	}
}

// leaseParts has all the structs of an unpacked lease, so that unpacking needs one allocation instead of four.
type leaseParts struct {
	lease   Lease
	holders [1]*Holder
	holder  Holder
	grant   Grant
}

// read unpacks a row from packLease into parts, and returns the lease, which points into parts.
func (parts *leaseParts) read(name, row string) *Lease {
	f, l, h, g := table.Fields(row), &parts.lease, &parts.holder, &parts.grant
	hasHolder := f.Flag()
	*l = Lease{Name: name, Slots: 1, LastToken: f.Number(), GraceUntilMS: f.Number(), formerEndReason: fsmpb.Reason(f.Number()), removeAtMS: f.Number()}
	*h = Holder{Grant: g, TTLMS: f.Number(), DeadlineMS: f.Number(), GraceMS: f.Number(), Renewals: f.Number()}
	*g = Grant{
		Lease: name, Token: f.Number(), Take: f.Number(), Previous: f.Number(),
		Holder: f.Text(), Principal: f.Text(), requestKey: shortKey(f.Text()),
	}
	for f != "" { // the rest of the row is the metadata
		g.Metadata = append(g.Metadata, &fsmpb.Pair{Key: f.Text(), Value: f.Text()})
	}
	if hasHolder {
		parts.holders[0] = h
		l.Holders = parts.holders[:]
	} else {
		l.former = h
	}
	return l
}

// maxPackedValue is the length of the longest value that is packed into a row. A packed value is copied whenever its
// key is read.
const maxPackedValue = 512

// packKey packs a key, unless its value is too long.
func packKey(p *table.Packed, k *Key) {
	if len(k.Value) > maxPackedValue {
		return
	}
	p.Flag(k.Present)
	p.Numbers(k.Version, k.Token, k.Watermark)
	p.Texts(k.Lease, k.ContentType)
	if !k.Present {
		p.Numbers(k.ownerToken) // only a tombstone has this field
	}
	*p = append(*p, k.Value...) // the value is the rest of the row, so it needs no length
}

// read unpacks a row from packKey into k, and returns k. It reuses the memory of k.Value.
func (k *Key) read(key, row string) *Key {
	f, value := table.Fields(row), k.Value[:0]
	*k = Key{
		Key: key, Present: f.Flag(), Version: f.Number(), Token: f.Number(), Watermark: f.Number(),
		Lease: f.Text(), ContentType: f.Text(),
	}
	if !k.Present {
		k.ownerToken = f.Number()
	}
	k.Value = append(value, f...)
	return k
}

// tokens maps each token on record to the name of its lease. A token that can no longer write stays here until an entry
// removes its holder or its lease.
type tokens struct{ table.Rows }

// tokenRowName encodes a token in big-endian order, so that the rows sort by token.
func tokenRowName(token uint64) string { return string(binary.BigEndian.AppendUint64(nil, token)) }

func (t *tokens) Get(token uint64) (lease string, ok bool) { return t.Rows.Get(tokenRowName(token)) }
func (t *tokens) Set(token uint64, lease string)           { t.Rows.Set(tokenRowName(token), lease) }
func (t *tokens) Delete(token uint64)                      { t.Rows.Delete(tokenRowName(token)) }
func (t *tokens) Ascend(from uint64, visit func(token uint64, lease string) bool) {
	t.Rows.Ascend(tokenRowName(from), func(name, lease string) bool {
		return visit(binary.BigEndian.Uint64([]byte(name)), lease)
	})
}

// deadlines has a row for each holder, including expired holders that no entry has removed yet. The rows are empty: all
// data is in their names.
type deadlines struct{ table.Rows }

// deadlineRowName returns the name of the holder's row in deadlines. It joins the deadline (8 bytes), the lease name
// and the token (8 bytes), and the rows sort by these three in that order.
//
// For that order, a lease name must be followed by a byte that sorts below every byte of a name. The token provides it:
// tokens are below 2^53, so the first byte of each is 0, which no name contains.
func (h *Holder) deadlineRowName() string {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 128), h.DeadlineMS)
	return string(binary.BigEndian.AppendUint64(append(b, h.Lease...), h.Token))
}

func (t *deadlines) Set(h *Holder)    { t.Rows.Set(h.deadlineRowName(), "") }
func (t *deadlines) Delete(h *Holder) { t.Rows.Delete(h.deadlineRowName()) }

// Min returns the earliest expiry as a due, which is an item of work for the Advance command: {deadline, kind, lease
// name, token}. It returns false if there are no holders.
func (t *deadlines) Min() (first due, ok bool) {
	name := t.First()
	if name == "" {
		return first, false
	}
	tokenStart := len(name) - 8
	at, token := binary.BigEndian.Uint64([]byte(name[:8])), binary.BigEndian.Uint64([]byte(name[tokenStart:]))
	return due{at, dueHolder, strings.Clone(name[8:tokenStart]), token}, true
}
