package fsm

import (
	"encoding/binary"
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

// cachedRecords is how many changed records a table keeps unpacked.
const cachedRecords = 4096

func newLeases() *table.Table[Lease] { return table.New(cachedRecords, packLease, readLease) }
func newKeys() *table.Table[Key]     { return table.New(cachedRecords, packKey, readKey) }

func readLease(name, row string) *Lease { return new(leaseParts).read(name, row) }
func readKey(key, row string) *Key      { return new(Key).read(key, row) }

// packLease packs a lease that has one slot, and one holder or a former one. It packs no other.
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
	p.Numbers(l.LastToken, l.GraceUntilMS, uint64(l.ended), l.goneMS)
	p.Numbers(h.TTLMS, h.DeadlineMS, h.GraceMS, h.Renewals, h.Token, h.Take, h.Previous)
	p.Texts(h.Holder, h.Principal, string(h.requestKey))
	for _, pair := range h.Metadata {
		p.Texts(pair.Key, pair.Value)
	}
}

// leaseParts are what a packed lease consists of: one piece of memory instead of four.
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
	*l = Lease{Name: name, Slots: 1, LastToken: f.Number(), GraceUntilMS: f.Number(), ended: fsmpb.Reason(f.Number()), goneMS: f.Number()}
	*h = Holder{Grant: g, TTLMS: f.Number(), DeadlineMS: f.Number(), GraceMS: f.Number(), Renewals: f.Number()}
	*g = Grant{
		Lease: name, Token: f.Number(), Take: f.Number(), Previous: f.Number(),
		Holder: f.Text(), Principal: f.Text(), requestKey: shortKey(f.Text()),
	}
	for f != "" {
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

// maxPackedValue is the longest value that is copied whenever its key is looked at.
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
		p.Numbers(k.ownerToken)
	}
	*p = append(*p, k.Value...)
}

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

// tokens are those on record, each with the name of its lease.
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

// deadlines are those of live holders, the earliest first; at one instant by name.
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

func (t *deadlines) Min() (first due, ok bool) {
	name := t.First()
	if name == "" {
		return first, false
	}
	end := len(name) - 8
	at, token := binary.BigEndian.Uint64([]byte(name[:8])), binary.BigEndian.Uint64([]byte(name[end:]))
	return due{at, dueHolder, strings.Clone(name[8:end]), token}, true
}
