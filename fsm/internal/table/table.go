// Package table keeps millions of records in name order, in little memory: packed into rows, with a cache in front.
// It is a part of the state machine, and as deterministic.
package table

import "slices"

// A Table keeps records in name order. Most are packed into rows, which take little memory.
//
// A record that has just changed will probably change again, so the table has a write-back cache.
// Every record has a row, but the row of a cached record may be out of date. It is packed again when
// the record leaves the cache. Reads change nothing, so they can run concurrently.
type Table[T any] struct {
	rows     Rows
	unpacked Map[string, *T]   // the few records that can't be packed; their rows are empty
	pack     func(*Packed, *T) // adds nothing if it can't
	read     func(name, row string) *T
	buf      Packed // a reused buffer for packing a row

	cache  []cached[T]    // a ring: a new record replaces the oldest
	slots  map[string]int // where each name is in the cache
	oldest int            // slot
}

type cached[T any] struct {
	name   string
	record *T   // nil: the slot is free
	dirty  bool // its row is out of date
}

// New makes a table that caches that many records, at least one.
func New[T any](cacheSize int, pack func(*Packed, *T), read func(name, row string) *T) *Table[T] {
	return &Table[T]{
		rows: NewRows(), unpacked: NewMap[string, *T](), pack: pack, read: read,
		cache: make([]cached[T], cacheSize), slots: map[string]int{},
	}
}

func (t *Table[T]) record(name, row string) *T {
	if row == "" {
		v, _ := t.unpacked.Get(name)
		return v
	}
	return t.read(name, row)
}

// Get is the record of that name, which the caller must not change.
func (t *Table[T]) Get(name string) (*T, bool) {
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
func (t *Table[T]) Set(name string, v *T) {
	i, isCached := t.slots[name]
	switch {
	case v == nil:
		t.rows.Delete(name)
		t.unpacked.Delete(name)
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
func (t *Table[T]) store(name string, v *T) (isPacked bool) {
	t.buf = t.buf[:0]
	t.pack(&t.buf, v)
	oldRow, existed := t.rows.Set(name, string(t.buf))
	if len(t.buf) == 0 {
		t.unpacked.Set(name, v)
	} else if existed && oldRow == "" { // the previous version could not be packed, but this one can
		t.unpacked.Delete(name)
	}
	return len(t.buf) > 0
}

// evict writes the record in a slot back, and frees the slot.
func (t *Table[T]) evict(slot int) {
	if c := t.cache[slot]; c.dirty {
		t.store(c.name, c.record)
	}
	t.uncache(slot)
}

// uncache frees a slot without writing its record back.
func (t *Table[T]) uncache(slot int) {
	if c := &t.cache[slot]; c.record != nil {
		delete(t.slots, c.name)
		*c = cached[T]{}
	}
}

// Ascend calls visit for each record whose name is at least from, in name order, until visit returns false.
func (t *Table[T]) Ascend(from string, visit func(string, *T) bool) {
	t.rows.Ascend(from, func(name, row string) bool {
		if i, ok := t.slots[name]; ok {
			return visit(name, t.cache[i].record)
		}
		return visit(name, t.record(name, row))
	})
}

func (t *Table[T]) Scan(visit func(string, *T) bool) { t.Ascend("", visit) }

func (t *Table[T]) Len() int { return t.rows.Len() }

func (t *Table[T]) Last() string { return t.rows.Last() }

// Copy returns a read-only copy. The trees are copied on write. Records whose rows are out of date come from
// a clone of the cache: writing them back here would stop the node for milliseconds.
// If read uses the same memory each time, a record of the copy is only valid until the next one is read.
func (t *Table[T]) Copy(read func(name, row string) *T) *Table[T] {
	slots := make(map[string]int, len(t.cache))
	for i, c := range t.cache {
		if c.dirty {
			slots[c.name] = i
		}
	}
	return &Table[T]{rows: t.rows.Copy(), unpacked: t.unpacked.Copy(), read: read, cache: slices.Clone(t.cache), slots: slots}
}
