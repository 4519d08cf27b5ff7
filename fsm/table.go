package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/tidwall/btree"

	"fencepost/fsm/fsmpb"
)

// cachedRecords is how many changed records a table keeps unpacked.
const cachedRecords = 4096

// A table keeps leases or keys in name order. Most are packed into rows, which take little memory.
//
// A record that has just changed will probably change again, so the table has a write-back cache.
// Every record has a row, but the row of a cached record may be out of date. It is packed again when
// the record leaves the cache. Reads change nothing, so they can run concurrently.
type table[T any] struct {
	rows  rows
	whole *btree.Map[string, *T] // the few that can't be packed, whose rows are empty
	pack  func(*packed, *T)      // adds nothing if it can't
	read  func(name, row string) *T
	next  packed // a buffer: the next row is made in it

	cache  []cached[T]    // a ring: a new record replaces the oldest
	slots  map[string]int // where each name is in the cache
	oldest int            // slot
}

type cached[T any] struct {
	name   string
	record *T   // nil: the slot is free
	dirty  bool // its row is out of date
}

func newTable[T any](pack func(*packed, *T), read func(name, row string) *T) *table[T] {
	return &table[T]{
		rows: newRows(), whole: btree.NewMap[string, *T](0), pack: pack, read: read,
		cache: make([]cached[T], cachedRecords), slots: map[string]int{},
	}
}

func newLeases() *table[Lease] {
	return newTable((*packed).lease, func(name, row string) *Lease { return new(leaseParts).read(name, row) })
}

func newKeys() *table[Key] {
	return newTable((*packed).key, func(key, row string) *Key { return new(Key).read(key, row) })
}

func (t *table[T]) record(name, row string) *T {
	if row == "" {
		v, _ := t.whole.Get(name)
		return v
	}
	return t.read(name, row)
}

// Get is the record of that name, which the caller must not change.
func (t *table[T]) Get(name string) (*T, bool) {
	if i, ok := t.slots[name]; ok {
		return t.cache[i].record, true
	}
	row, ok := t.rows.Get(name)
	if !ok {
		return nil, false
	}
	return t.record(name, row), true
}

// Set puts a record, or removes it if that is nil.
func (t *table[T]) Set(name string, v *T) {
	i, isCached := t.slots[name]
	switch {
	case v == nil:
		t.rows.Delete(name)
		t.whole.Delete(name)
		if isCached {
			t.uncache(i)
		}
	case isCached:
		t.cache[i].record, t.cache[i].dirty = v, true
	case t.store(name, v):
		t.evict(t.oldest)
		t.cache[t.oldest], t.slots[name] = cached[T]{name: name, record: v}, t.oldest
		t.oldest = (t.oldest + 1) % len(t.cache)
	}
}

// store writes the row of a record. It returns false if the record can't be packed and is kept whole.
// Set does not add such a record to the cache: after its next change, two large versions would be in memory.
func (t *table[T]) store(name string, v *T) (isPacked bool) {
	t.next = t.next[:0]
	t.pack(&t.next, v)
	was, existed := t.rows.Set(name, string(t.next))
	if len(t.next) == 0 {
		t.whole.Set(name, v)
	} else if existed && was == "" {
		t.whole.Delete(name)
	}
	return len(t.next) > 0
}

// evict writes the record in a slot back, and frees the slot.
func (t *table[T]) evict(slot int) {
	if c := t.cache[slot]; c.dirty {
		t.store(c.name, c.record)
	}
	t.uncache(slot)
}

// uncache frees a slot without writing its record back.
func (t *table[T]) uncache(slot int) {
	if c := &t.cache[slot]; c.record != nil {
		delete(t.slots, c.name)
		*c = cached[T]{}
	}
}

// Ascend walks the records from a name on until see returns false.
func (t *table[T]) Ascend(from string, see func(string, *T) bool) {
	t.rows.Ascend(from, func(name, row string) bool {
		if i, ok := t.slots[name]; ok {
			return see(name, t.cache[i].record)
		}
		return see(name, t.record(name, row))
	})
}

func (t *table[T]) Scan(see func(string, *T) bool) { t.Ascend("", see) }

func (t *table[T]) Len() int { return t.rows.Len() }

func (t *table[T]) Last() string { return t.rows.Last() }

// Copy returns a read-only copy. The trees are copied on write. Records whose rows are out of date come from
// a clone of the cache: writing them back here would stop the node for milliseconds.
// If read uses the same memory each time, a record of the copy is only valid until the next one is read.
func (t *table[T]) Copy(read func(name, row string) *T) *table[T] {
	slots := make(map[string]int, len(t.cache))
	for i, c := range t.cache {
		if c.dirty {
			slots[c.name] = i
		}
	}
	return &table[T]{rows: t.rows.Copy(), whole: t.whole.Copy(), read: read, cache: slices.Clone(t.cache), slots: slots}
}

// packed are the fields of a record, one behind the other. A table's rows are made of it.
type packed []byte

func (p *packed) numbers(ns ...uint64) {
	for _, n := range ns {
		*p = binary.AppendUvarint(*p, n)
	}
}

func (p *packed) texts(ts ...string) {
	for _, t := range ts {
		*p = append(binary.AppendUvarint(*p, uint64(len(t))), t...)
	}
}

func (p *packed) flag(v bool) {
	if v {
		p.numbers(1)
	} else {
		p.numbers(0)
	}
}

// fields are what is left to be read of a row. The texts in it are parts of the row.
type fields string

func (f *fields) number() (n uint64) {
	for i, rest := 0, *f; ; i++ {
		b := rest[i]
		if n |= uint64(b&0x7f) << (7 * i); b < 0x80 {
			*f = rest[i+1:]
			return n
		}
	}
}

func (f *fields) text() string {
	n := f.number()
	t := (*f)[:n]
	*f = (*f)[n:]
	return string(t)
}

func (f *fields) flag() bool { return f.number() == 1 }

// lease packs a lease that has one slot, and one holder or a former one. It packs no other.
func (p *packed) lease(l *Lease) {
	var h *Holder
	switch live := len(l.Holders); {
	case l.Slots == 1 && live == 1 && l.former == nil:
		h = l.Holders[0]
	case l.Slots == 1 && live == 0 && l.former != nil:
		h = l.former
	default:
		return
	}
	p.flag(l.Live())
	p.numbers(l.LastToken, l.GraceUntilMS, uint64(l.ended), l.goneMS)
	p.numbers(h.TTLMS, h.DeadlineMS, h.GraceMS, h.Renewals, h.Token, h.Take, h.Previous)
	p.texts(h.Holder, h.Principal, string(h.requestKey))
	for _, pair := range h.Metadata {
		p.texts(pair.Key, pair.Value)
	}
}

// leaseParts are what a packed lease consists of: one piece of memory instead of four.
type leaseParts struct {
	lease   Lease
	holders [1]*Holder
	holder  Holder
	grant   Grant
}

func (all *leaseParts) read(name, row string) *Lease {
	f, l, h, g := fields(row), &all.lease, &all.holder, &all.grant
	live := f.flag()
	*l = Lease{Name: name, Slots: 1, LastToken: f.number(), GraceUntilMS: f.number(), ended: fsmpb.Reason(f.number()), goneMS: f.number()}
	*h = Holder{Grant: g, TTLMS: f.number(), DeadlineMS: f.number(), GraceMS: f.number(), Renewals: f.number()}
	*g = Grant{
		Lease: name, Token: f.number(), Take: f.number(), Previous: f.number(),
		Holder: f.text(), Principal: f.text(), requestKey: shortKey(f.text()),
	}
	for f != "" {
		g.Metadata = append(g.Metadata, &fsmpb.Pair{Key: f.text(), Value: f.text()})
	}
	if live {
		all.holders[0] = h
		l.Holders = all.holders[:]
	} else {
		l.former = h
	}
	return l
}

// maxPackedValue is the longest value that is copied whenever its key is looked at.
const maxPackedValue = 512

// key packs a key, unless its value is too long.
func (p *packed) key(k *Key) {
	if len(k.Value) > maxPackedValue {
		return
	}
	p.flag(k.Present)
	p.numbers(k.Version, k.Token, k.Watermark)
	p.texts(k.Lease, k.ContentType)
	*p = append(*p, k.Value...)
}

func (k *Key) read(key, row string) *Key {
	f, value := fields(row), k.Value[:0]
	*k = Key{
		Key: key, Present: f.flag(), Version: f.number(), Token: f.number(), Watermark: f.number(),
		Lease: f.text(), ContentType: f.text(),
	}
	k.Value = append(value, f...)
	return k
}
