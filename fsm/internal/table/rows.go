package table

import (
	"encoding/binary"
	"strings"

	"github.com/tidwall/btree"
)

// blockBytes is how long a block can become before it is cut in two.
const blockBytes = 512

// Rows are texts in the order of their names. A cluster can have millions of them, and the
// garbage collector visits every piece of memory, again and again. So neighbours share one:
// a block has several rows, one behind the other.
type Rows struct {
	blocks *btree.Map[string, string] // by the name of their first row
	count  int
	buf    Packed // a reused buffer for building a block
}

func NewRows() Rows { return Rows{blocks: btree.NewMap[string, string](0)} }

// block finds the block that a row of that name is in, or would be.
func (t *Rows) block(name string) (first, block string) {
	t.blocks.Descend(name, func(f, b string) bool {
		first, block = f, b
		return false
	})
	if block == "" {
		first, block, _ = t.blocks.Min()
	}
	return first, block
}

// seek finds a row in a block, or the place where it belongs.
func seek(block, name string) (begin, end int, row string, found bool) {
	for f := Fields(block); f != ""; {
		begin = len(block) - len(f)
		switch n, row := f.Text(), f.Text(); {
		case n == name:
			return begin, len(block) - len(f), row, true
		case n > name:
			return begin, begin, "", false
		}
	}
	return len(block), len(block), "", false
}

func (t *Rows) Get(name string) (string, bool) {
	_, block := t.block(name)
	_, _, row, ok := seek(block, name)
	return strings.Clone(row), ok // or whoever keeps a part of it would keep the block
}

// Set puts a row, and returns what was there.
func (t *Rows) Set(name, row string) (old string, existed bool) {
	first, block := t.block(name)
	begin, end, old, existed := seek(block, name)
	// Build the new block in t.buf: the rows before this one, this row, and the rows after it.
	t.buf = append(t.buf[:0], block[:begin]...)
	t.buf.Texts(name, row)
	t.buf = append(t.buf, block[end:]...)
	if !existed {
		t.count++
	} else if len(old) > 2*len(row)+32 { // a value was deleted
		t.blocks.Delete(first) // the tree would keep its key, which is part of an old block
	}
	cut := 0
	if len(t.buf) > blockBytes && begin == len(block) {
		cut = begin // names that come in their order fill the blocks
	} else if len(t.buf) > blockBytes {
		cut = splitOffset(string(t.buf))
	}
	t.replace(first, t.buf[:cut], t.buf[cut:])
	return old, existed
}

// splitOffset returns the offset at which to split a block between two rows: near its middle, or else before its last
// row. It returns 0 if the block has only one row.
func splitOffset(block string) (cut int) {
	for f := Fields(block); cut == 0 || len(f) > len(block)/2; {
		f.Text()
		f.Text()
		if f == "" {
			break
		}
		cut = len(block) - len(f)
	}
	return cut
}

// Delete removes a row, and returns what was there.
func (t *Rows) Delete(name string) (old string, existed bool) {
	first, block := t.block(name)
	begin, end, old, existed := seek(block, name)
	if existed {
		t.count--
		t.buf = append(append(t.buf[:0], block[:begin]...), block[end:]...)
		t.replace(first, t.buf)
	}
	return old, existed
}

// replace puts blocks in the place of the one that begins with that name.
func (t *Rows) replace(first string, blocks ...Packed) {
	overwritten := false // whether a new block is filed under first, and so has replaced the old block
	for _, b := range blocks {
		if len(b) > 0 {
			block := string(b)
			f := Fields(block)
			name := f.Text()
			t.blocks.Set(name, block)
			overwritten = overwritten || name == first
		}
	}
	if !overwritten {
		t.blocks.Delete(first)
	}
}

// Ascend calls visit for each row whose name is at least from, in name order, until visit returns false. The name and
// the row are substrings of their block, so a caller that keeps either keeps the whole block in memory.
func (t *Rows) Ascend(from string, visit func(name, row string) bool) {
	first, _ := t.block(from)
	t.blocks.Ascend(first, func(_, block string) bool {
		for f := Fields(block); f != ""; {
			if name, row := f.Text(), f.Text(); name >= from && !visit(name, row) {
				return false
			}
		}
		return true
	})
}

// First is the first name; "": there is none.
func (t *Rows) First() string {
	name, _, _ := t.blocks.Min()
	return name
}

func (t *Rows) Len() int { return t.count }

// Last is the last name; "": there is none.
func (t *Rows) Last() (name string) {
	_, block, _ := t.blocks.Max()
	for f := Fields(block); f != ""; f.Text() {
		name = f.Text()
	}
	return name
}

// Copy takes constant time: the tree is copied on write.
func (t *Rows) Copy() Rows { return Rows{blocks: t.blocks.Copy(), count: t.count} }

// Packed are the fields of a record, one behind the other. A table's rows are made of it.
type Packed []byte

func (p *Packed) Numbers(ns ...uint64) {
	for _, n := range ns {
		*p = binary.AppendUvarint(*p, n)
	}
}

func (p *Packed) Texts(ts ...string) {
	for _, t := range ts {
		*p = append(binary.AppendUvarint(*p, uint64(len(t))), t...)
	}
}

func (p *Packed) Flag(v bool) {
	if v {
		p.Numbers(1)
	} else {
		p.Numbers(0)
	}
}

// Fields are what is left to be read of a row. The texts in it are parts of the row.
type Fields string

func (f *Fields) Number() (n uint64) {
	for i, rest := 0, *f; ; i++ {
		b := rest[i]
		n |= uint64(b&0x7f) << (7 * i)
		if b < 0x80 {
			*f = rest[i+1:]
			return n
		}
	}
}

func (f *Fields) Text() string {
	n := f.Number()
	t := (*f)[:n]
	*f = (*f)[n:]
	return string(t)
}

func (f *Fields) Flag() bool { return f.Number() == 1 }
