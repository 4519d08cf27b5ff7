// Package table keeps millions of records in name order, in little memory. It is part of the state machine, and must be
// just as deterministic.
//
// A row is a record packed into a string (see Packed and Fields), and filed under the record's name. Rows stores rows,
// several to a block. Table packs and unpacks records of one type, and caches those that have changed recently. Tree
// and Map are plain B-trees, for data that is not packed.
package table

import "slices"

// A Table keeps records in name order. Most are packed into rows, which take little memory.
//
// A record that has just changed will probably change again, so the table has a write-back cache.
// Every record has a row, but the row of a cached record may be out of date. It is packed again when
// the record leaves the cache. Reads change nothing, so they can run concurrently.
type Table[T any] struct {
	rows     Rows
	unpacked Map[string, *T]           // the few records that can't be packed; their rows are empty
	pack     func(*Packed, *T)         // appends a record's fields, or nothing if the record can't be packed
	read     func(name, row string) *T // unpacks a row
	buf      Packed                    // a reused buffer for packing a row

	cache  []cached[T]    // a ring buffer: a new record replaces the oldest
	slots  map[string]int // the slot (position in cache) of each cached name
	oldest int            // the position in cache that is reused next
}

type cached[T any] struct {
	name   string
	record *T   // nil if this slot of the cache is free
	dirty  bool // whether the record's row is out of date
}

// New returns an empty table that caches up to cacheSize records. cacheSize must be at least 1.
func New[T any](cacheSize int, pack func(*Packed, *T), read func(name, row string) *T) *Table[T] {
	return &Table[T]{
		rows: NewRows(), unpacked: NewMap[string, *T](), pack: pack, read: read,
		cache: make([]cached[T], cacheSize), slots: map[string]int{},
	}
}

// record returns the record that a row stands for, without looking at the cache.
func (t *Table[T]) record(name, row string) *T {
	// An empty row stands for a record that could not be packed.
	if row == "" {
		v, _ := t.unpacked.Get(name)
		return v
	}
	return t.read(name, row)
}

// Get returns the record of that name. The caller must not change it.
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

// Set stores a record, or removes it if v is nil.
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
	default:
		if isPacked := t.store(name, v); !isPacked {
			return
		}
		t.evict(t.oldest)
		t.cache[t.oldest], t.slots[name] = cached[T]{name: name, record: v}, t.oldest
		t.oldest = (t.oldest + 1) % len(t.cache)
	}
}

// store writes the row of a record, and reports whether the record could be packed. If it could not, its row is empty,
// and the record itself is kept in t.unpacked.
//
// Set does not add such a record to the cache. It is usually large, and after its next change it would be in memory
// twice: the new version in the cache, and the old one in t.unpacked.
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

// evict frees a slot of the cache, after writing its record's row if that is out of date.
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

// Last returns the greatest name, or "" if the table is empty.
func (t *Table[T]) Last() string { return t.rows.Last() }

// Copy returns a read-only copy of the table. The rows and the unpacked records are shared copy-on-write. The rows of
// dirty cached records are out of date, so the copy gets its own copy of the cache, and reads those records from there.
// Writing their rows here instead would stop the node for milliseconds.
//
// The copy unpacks rows with read. If read reuses its memory, a record of the copy is valid only until the next one is
// read.
func (t *Table[T]) Copy(read func(name, row string) *T) *Table[T] {
	slots := make(map[string]int, len(t.cache))
	for i, c := range t.cache {
		if c.dirty {
			slots[c.name] = i
		}
	}
	return &Table[T]{rows: t.rows.Copy(), unpacked: t.unpacked.Copy(), read: read, cache: slices.Clone(t.cache), slots: slots}
}
