package table

import (
	"encoding/binary"
	"strings"

	"github.com/tidwall/btree"
)

// blockBytes is the length above which a block is split in two.
const blockBytes = 512

// Rows is a sorted map from names to rows, both of which are strings. A cluster can have millions of rows, and the
// garbage collector visits every allocation in each cycle. So neighbouring rows share one allocation, called a block: a
// string in which names and rows alternate, each prefixed with its length.
//
// Two types at the end of this file do that encoding. Packed appends strings to a buffer, and Fields reads them back:
// each call of Fields.Text consumes the next string, so two calls consume a name and its row.
type Rows struct {
	blocks *btree.Map[string, string] // each block, under the name of its first row
	count  int                        // the number of rows
	buf    Packed                     // a reused buffer for building a block
}

func NewRows() Rows { return Rows{blocks: btree.NewMap[string, string](defaultDegree)} }

// block returns the block that has the row of that name, or into which that row belongs, and the name of the block's
// first row. Both are "" if there are no rows.
func (t *Rows) block(name string) (first, block string) {
	// Find the last block whose first name is not greater than name.
	t.blocks.Descend(name, func(f, b string) bool {
		first, block = f, b
		return false
	})
	if block == "" { // name sorts before all rows, so it belongs into the first block
		first, block, _ = t.blocks.Min()
	}
	return first, block
}

// seek searches a block for a name. If it finds the name, block[begin:end] holds the name and its row. Otherwise begin
// and end are both the offset at which they would be inserted.
func seek(block, name string) (begin, end int, row string, found bool) {
	for unread := Fields(block); unread != ""; {
		begin = len(block) - len(unread)
		switch n, row := unread.Text(), unread.Text(); {
		case n == name:
			return begin, len(block) - len(unread), row, true
		case n > name:
			return begin, begin, "", false
		}
	}
	return len(block), len(block), "", false
}

func (t *Rows) Get(name string) (string, bool) {
	_, block := t.block(name)
	_, _, row, ok := seek(block, name)
	return strings.Clone(row), ok // a substring would keep the whole block in memory
}

// Set stores a row, and returns the row that it replaces, if any.
func (t *Rows) Set(name, row string) (old string, existed bool) {
	first, block := t.block(name)
	begin, end, old, existed := seek(block, name)
	// Build the new block in t.buf: the rows before this one, this row, and the rows after it.
	t.buf = append(t.buf[:0], block[:begin]...)
	t.buf.Texts(name, row)
	t.buf = append(t.buf, block[end:]...)
	if !existed {
		t.count++
	} else if len(old) > 2*len(row)+32 {
		// The row has shrunk to less than half, as when a value is deleted. The name under which the tree files this
		// block is a substring of an older version of the block, and would keep that large version in memory. So delete
		// the block from the tree here, and let replace insert it under a new string.
		t.blocks.Delete(first)
	}
	splitAt := 0 // the offset at which the block is split; 0 if it is not
	if len(t.buf) > blockBytes && begin == len(block) {
		// The row is the last of its block, and starts a new block. So names that arrive in order leave full blocks
		// behind, and not half-full ones.
		splitAt = begin
	} else if len(t.buf) > blockBytes {
		splitAt = splitOffset(string(t.buf))
	}
	t.replace(first, t.buf[:splitAt], t.buf[splitAt:])
	return old, existed
}

// splitOffset returns the offset at which to split a block between two rows: near its middle, or else before its last
// row. It returns 0 if the block has only one row.
func splitOffset(block string) (splitAt int) {
	// Move splitAt forward row by row: at least once, and then while more than half of the block lies after it.
	for unread := Fields(block); splitAt == 0 || len(unread) > len(block)/2; {
		unread.Text() // skip a name
		unread.Text() // and its row
		if unread == "" {
			break
		}
		splitAt = len(block) - len(unread)
	}
	return splitAt
}

// Delete removes a row, and returns it if it existed.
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

// replace replaces the block that is filed under the name first with the given blocks. It skips empty ones.
func (t *Rows) replace(first string, blocks ...Packed) {
	oldOverwritten := false // whether a new block is filed under first, and so has replaced the old block
	for _, b := range blocks {
		if len(b) > 0 {
			block := string(b)
			unread := Fields(block)
			name := unread.Text()
			t.blocks.Set(name, block)
			oldOverwritten = oldOverwritten || name == first
		}
	}
	if !oldOverwritten {
		t.blocks.Delete(first)
	}
}

// Ascend calls visit for each row whose name is at least from, in name order, until visit returns false. The name and
// the row are substrings of their block, so a caller that keeps either keeps the whole block in memory.
func (t *Rows) Ascend(from string, visit func(name, row string) bool) {
	first, _ := t.block(from)
	t.blocks.Ascend(first, func(_, block string) bool {
		for unread := Fields(block); unread != ""; {
			if name, row := unread.Text(), unread.Text(); name >= from && !visit(name, row) {
				return false
			}
		}
		return true
	})
}

// First returns the lowest name, or "" if there are no rows.
func (t *Rows) First() string {
	name, _, _ := t.blocks.Min()
	return name
}

func (t *Rows) Len() int { return t.count }

// Last returns the greatest name, or "" if there are no rows.
func (t *Rows) Last() (name string) {
	_, block, _ := t.blocks.Max()
	for unread := Fields(block); unread != ""; {
		name = unread.Text()
		unread.Text() // skip its row
	}
	return name
}

// Copy returns a copy in constant time, because the tree is copied on write.
func (t *Rows) Copy() Rows { return Rows{blocks: t.blocks.Copy(), count: t.count} }

// Packed is a buffer to which the fields of a row or block are appended. Numbers and flags are written as uvarints, and
// strings (Texts) as their length and their bytes.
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

// Fields reads what Packed has written. It is the unread part of a row or block, and each method consumes one field.
// Text returns a substring, and not a copy.
type Fields string

// Number reads a uvarint: seven bits from each byte, lowest bits first, up to the first byte whose top bit is clear.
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
