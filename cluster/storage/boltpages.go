package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"slices"
)

// What bbolt writes into its file, as far as it is checked here: numbers in the
// byte order of the machine, which is little on all that fencepost is made for.
const (
	boltMagic       = 0xED0CDAED
	boltVersion     = 2
	boltPageHead    = 16
	boltElementHead = 16
	boltBucketHead  = 16
	boltMetaSize    = 64 // of which the last eight bytes are the checksum
	boltBranch      = 0x01
	boltLeaf        = 0x02
	boltBucketLeaf  = 0x01 // an element of a leaf that is a bucket
	maxBoltDepth    = 64
)

// errOneMetaPage says that one of the two meta pages is damaged, and that nothing else is.
var errOneMetaPage = errors.New("the other one may not have the last change")

// checkPages looks in a bbolt file for damage that bbolt does not report as an error:
//
//   - If one of the two meta pages is damaged, it takes the other, which may be the state before
//     the last transaction: a vote less, or entries less (P9). (No loss of power leaves half of a
//     meta page, since these are smaller than a sector.)
//   - When it opens a file, it goes through the pages in a goroutine of its own. At a damaged one
//     that panics, where nobody can recover; or it fills the memory, if one bit of a page's length
//     has flipped. At keys that are out of order, it panics and leaves the file locked.
//   - A setting is missing if its key is damaged, or the number of elements in its page: as if the
//     node had not voted, or had no entries.
//
// It cannot find a wrong page number that leads to another whole page of settings. They have pages
// of their own only if the list of the journal's files is long, or ever was.
//
// It reads only. Nothing else may have the file open for writing.
func checkPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err // a new file, or one that could not be begun
	}
	if err := walkPages(f, info.Size()); err != nil {
		return fmt.Errorf("%s is damaged: %w", path, err)
	}
	return nil
}

// walkPages checks the tree that bbolt would use: that of the newest meta page that is whole.
func walkPages(f io.ReaderAt, size int64) error {
	meta, firstErr := readMeta(f, 0, 0)
	pageSize := cmp.Or(meta.pageSize, int64(os.Getpagesize()))
	second, secondErr := readMeta(f, 1, pageSize)
	if firstErr != nil && secondErr != nil {
		return firstErr
	}
	if secondErr == nil && second.txid >= meta.txid {
		meta = second
	}
	metaErr := cmp.Or(firstErr, secondErr)
	treeErr := walkTree(f, size, meta)
	if metaErr == nil {
		return treeErr
	}
	return fmt.Errorf("%w, and %w", metaErr, cmp.Or(treeErr, errOneMetaPage))
}

func walkTree(f io.ReaderAt, size int64, meta boltMeta) error {
	if have := size / meta.pageSize; int64(meta.pages) > have {
		return fmt.Errorf("it has %d pages, and %d are in use: it was cut short", have, meta.pages)
	}
	w := &pageWalk{f: f, pageSize: meta.pageSize, pages: meta.pages, seen: make([]bool, meta.pages)}
	return w.tree(&bucketWalk{isRoot: true}, meta.root, 0)
}

// boltMeta is what a meta page says.
type boltMeta struct {
	pageSize          int64
	root, pages, txid uint64
}

func readMeta(f io.ReaderAt, id, pageSize int64) (boltMeta, error) {
	b := make([]byte, boltPageHead+boltMetaSize)
	if _, err := f.ReadAt(b, id*pageSize); err != nil {
		return boltMeta{}, fmt.Errorf("meta page %d cannot be read: %w", id, err)
	}
	b = b[boltPageHead:]
	h := fnv.New64a()
	h.Write(b[:boltMetaSize-8])
	if u32(b) != boltMagic || u32(b[4:]) != boltVersion || u64(b[56:]) != h.Sum64() {
		return boltMeta{}, fmt.Errorf("meta page %d has a wrong checksum", id)
	}
	return boltMeta{pageSize: int64(u32(b[8:])), root: u64(b[16:]), pages: u64(b[40:]), txid: u64(b[48:])}, nil
}

type pageWalk struct {
	f        io.ReaderAt
	pageSize int64
	pages    uint64
	seen     []bool // pages that are in use
}

// bucketWalk is how far the walk has come in one bucket.
type bucketWalk struct {
	isRoot     bool // the bucket that has the others
	isSettings bool

	lastKey     []byte
	afterBranch bool // lastKey is a branch's, which the first key below it repeats
}

// inOrder takes the next key, and reports whether it may follow the one before.
func (in *bucketWalk) inOrder(key []byte, branch bool) bool {
	order := bytes.Compare(key, in.lastKey)
	ok := order > 0
	if in.afterBranch {
		ok = order == 0
	}
	in.lastKey, in.afterBranch = key, branch
	return ok
}

// settingsBucket is raft-boltdb's bucket for values.
const settingsBucket = "conf"

// settings are the keys in it. One that is damaged would be missed without a word:
// as if the node had not voted, or had no log.
func settings() []string {
	return []string{termKey, "LastVoteTerm", "LastVoteCand", string(logOwner), string(journalList)}
}

// tree checks a page and all below it.
func (w *pageWalk) tree(in *bucketWalk, id uint64, depth int) error {
	b, err := w.page(id)
	if err != nil {
		return err
	}
	if depth > maxBoltDepth {
		return errors.New("its tree is deeper than any can be")
	}
	elements, _, err := readElements(b)
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	if in.isSettings && len(elements) == 0 { // a bucket without settings has no page
		return fmt.Errorf("page %d has lost its settings", id)
	}
	return w.elements(in, elements, depth)
}

// page reads a page with what overflows from it.
func (w *pageWalk) page(id uint64) ([]byte, error) {
	if id < 2 || id >= w.pages {
		return nil, fmt.Errorf("it refers to page %d of %d", id, w.pages)
	}
	head := make([]byte, boltPageHead)
	if _, err := w.f.ReadAt(head, int64(id)*w.pageSize); err != nil {
		return nil, fmt.Errorf("page %d cannot be read: %w", id, err)
	}
	more := uint64(u32(head[12:]))
	if u64(head) != id || more >= w.pages-id {
		return nil, fmt.Errorf("what is at page %d is none, or another", id)
	}
	for p := id; p <= id+more; p++ {
		if w.seen[p] {
			return nil, fmt.Errorf("page %d is in use twice", p)
		}
		w.seen[p] = true
	}
	b := make([]byte, int64(more+1)*w.pageSize)
	if _, err := w.f.ReadAt(b, int64(id)*w.pageSize); err != nil {
		return nil, fmt.Errorf("page %d cannot be read: %w", id, err)
	}
	return b, nil
}

// elements checks the elements of a page, and all below them.
func (w *pageWalk) elements(in *bucketWalk, elements []element, depth int) error {
	for _, e := range elements {
		var err error
		switch {
		case !in.inOrder(e.key, e.branch):
			err = fmt.Errorf("the key %q is out of order", e.key)
		case e.branch:
			err = w.tree(in, e.page, depth+1)
		case in.isRoot && e.flags == boltBucketLeaf:
			err = w.bucket(string(e.key), e.value, depth+1)
		case in.isRoot || e.flags != 0:
			err = fmt.Errorf("%q is of the wrong kind", e.key)
		case in.isSettings && !slices.Contains(settings(), string(e.key)):
			err = fmt.Errorf("%q is nothing that a node stores", e.key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// bucket checks one that has pages of its own, or is so small that its page is in its value.
func (w *pageWalk) bucket(name string, value []byte, depth int) error {
	if len(value) < boltBucketHead {
		return fmt.Errorf("bucket %q is cut off", name)
	}
	in := &bucketWalk{isSettings: name == settingsBucket}
	root, inline := u64(value), value[boltBucketHead:]
	if root != 0 && len(inline) == 0 {
		return w.tree(in, root, depth)
	}
	elements, used, err := readElements(inline)
	if err != nil {
		return fmt.Errorf("bucket %q: %w", name, err)
	}
	if root != 0 || u16(inline[8:]) != boltLeaf {
		return fmt.Errorf("bucket %q is a value and has pages", name)
	}
	if used != len(inline) {
		return fmt.Errorf("bucket %q has %d bytes, and its elements take %d", name, len(inline), used)
	}
	return w.elements(in, elements, depth)
}

type element struct {
	branch     bool
	flags      uint32 // of a leaf's
	page       uint64 // of a branch's
	key, value []byte
}

// readElements returns the elements of a page, and how many of its bytes they use. bbolt writes
// their heads, and then their keys and values, without any gap. So a wrong count, place or length
// shows in the place of the next key.
func readElements(b []byte) (elements []element, used int, err error) {
	if len(b) < boltPageHead {
		return nil, 0, errors.New("it is cut off")
	}
	kind, count := u16(b[8:]), int(u16(b[10:]))
	used = boltPageHead + count*boltElementHead
	if kind != boltLeaf && kind != boltBranch || used > len(b) {
		return nil, 0, errors.New("it is neither branch nor leaf")
	}
	for i := range count {
		at := boltPageHead + i*boltElementHead
		head := b[at:]
		e := element{branch: kind == boltBranch}
		var pos, keySize, valueSize uint32
		if e.branch {
			pos = u32(head)
			keySize = u32(head[4:])
			e.page = u64(head[8:])
		} else {
			e.flags = u32(head)
			pos = u32(head[4:])
			keySize = u32(head[8:])
			valueSize = u32(head[12:])
		}
		data := b[used:]
		size := uint64(keySize) + uint64(valueSize)
		if uint64(pos) != uint64(used-at) || size > uint64(len(data)) {
			return nil, 0, fmt.Errorf("element %d is out of place", i)
		}
		e.key, e.value = data[:keySize], data[keySize:size]
		elements = append(elements, e)
		used += int(size)
	}
	return elements, used, nil
}

func u16(b []byte) uint16 { return binary.LittleEndian.Uint16(b) }
func u32(b []byte) uint32 { return binary.LittleEndian.Uint32(b) }
func u64(b []byte) uint64 { return binary.LittleEndian.Uint64(b) }
