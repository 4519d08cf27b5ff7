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

// This file verifies the structure of raft.db before bbolt opens it: see checkPages.
//
// A bbolt file consists of pages. Pages 0 and 1 are meta pages, which transactions overwrite alternately. Each
// points to the root of a B+tree of branch and leaf pages, whose items are called elements. The leaves of that
// root tree hold the buckets, and each bucket is another such tree. A bucket is a named set of keys and values.
//
// A page's header has the page's number (at byte 0), its type (8), its number of elements (10), and its number of
// overflow pages (12). Those are the following pages into which a large page extends. u16, u32 and u64 decode
// such numbers.
//
// The constants below describe bbolt's format, as far as it is checked here. Numbers are stored in the machine's
// byte order, which is little-endian on all supported platforms.
const (
	boltMagic       = 0xED0CDAED
	boltVersion     = 2
	boltPageHead    = 16 // this and the next two are header sizes, in bytes
	boltElementHead = 16
	boltBucketHead  = 16
	boltMetaSize    = 64   // of which the last eight bytes are the checksum
	boltBranch      = 0x01 // the type of a branch page
	boltLeaf        = 0x02 // the type of a leaf page
	boltBucketLeaf  = 0x01 // the flag of a leaf element that is a bucket
	maxBoltDepth    = 64   // not part of the format: the check treats a deeper tree as damaged
)

// errOneMetaPage means that one of the two meta pages is damaged, and that no other damage was found. Its text is
// appended to the error about the damaged page, so "the other one" is the intact meta page.
var errOneMetaPage = errors.New("the other one may not have the last change")

// checkPages looks in a bbolt file for the kinds of damage that bbolt does not report as an error:
//
//   - If one meta page is damaged, bbolt silently uses the other. That one may describe the state before the last
//     transaction, so the node would lose a vote or entries (P9). A power loss can't cause such damage, because
//     the meta data fits into one disk sector, which is written atomically.
//   - When bbolt opens a file, it walks the pages in a separate goroutine. A damaged page makes that goroutine
//     panic, which no caller can recover from. A flipped bit in a page's length can exhaust the memory. Keys that
//     are out of order make bbolt panic and leave the file locked.
//   - If a setting's key, or the element count of its page, is damaged, the setting appears to be missing. The
//     node would conclude that it has not voted, or has no entries.
//
// checkPages misses one kind of damage: a wrong page number that leads to an intact, but outdated, page of settings.
// Usually there is no such page, because the settings are small enough to be stored inside the root tree's leaf.
// They get pages of their own only once the list of the journal's files grows long.
//
// checkPages only reads. The file must not be open for writing meanwhile.
func checkPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err // an empty file is new, or bbolt failed to initialize it
	}
	if err := walkPages(f, info.Size()); err != nil {
		return fmt.Errorf("%s is damaged: %w", path, err)
	}
	return nil
}

// walkPages checks both meta pages, and the tree that bbolt would use: that of the newest intact meta page.
func walkPages(f io.ReaderAt, size int64) error {
	// Meta page 0 is at offset 0, so reading it needs no page size. It gives the page size with which page 1 is
	// found. If page 0 is damaged, assume the system's page size.
	meta, firstErr := readMeta(f, 0, 0)
	pageSize := cmp.Or(meta.pageSize, int64(os.Getpagesize()))
	second, secondErr := readMeta(f, 1, pageSize)
	if firstErr != nil && secondErr != nil {
		return firstErr
	}
	// Use page 1 if it is intact and at least as new. If page 0 is damaged, its transaction id is 0 here.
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

// walkTree checks that the file is long enough, and then checks every page that is reachable from meta.
func walkTree(f io.ReaderAt, size int64, meta boltMeta) error {
	if pagesInFile := size / meta.pageSize; int64(meta.pagesInUse) > pagesInFile {
		return fmt.Errorf("it has %d pages, and %d are in use: it was cut short", pagesInFile, meta.pagesInUse)
	}
	w := &pageWalk{f: f, pageSize: meta.pageSize, pagesInUse: meta.pagesInUse, visited: make([]bool, meta.pagesInUse)}
	// Start with the root page, at depth 0.
	return w.checkTree(&bucketWalk{isRoot: true}, meta.root, 0)
}

// boltMeta holds the fields of a meta page that the check needs.
type boltMeta struct {
	pageSize               int64
	root, pagesInUse, txid uint64 // root is the root page's number, and txid the transaction id
}

// readMeta reads meta page id (0 or 1), and verifies its checksum.
func readMeta(f io.ReaderAt, id, pageSize int64) (boltMeta, error) {
	b := make([]byte, boltPageHead+boltMetaSize)
	if _, err := f.ReadAt(b, id*pageSize); err != nil {
		return boltMeta{}, fmt.Errorf("meta page %d cannot be read: %w", id, err)
	}
	// After the page's header come the magic (at byte 0), the version (4), the page size (8), the root page (16), the
	// number of pages (40), the transaction id (48) and the checksum (56).
	b = b[boltPageHead:]
	h := fnv.New64a()
	h.Write(b[:boltMetaSize-8])
	if u32(b) != boltMagic || u32(b[4:]) != boltVersion || u64(b[56:]) != h.Sum64() {
		return boltMeta{}, fmt.Errorf("meta page %d has a wrong checksum", id)
	}
	return boltMeta{pageSize: int64(u32(b[8:])), root: u64(b[16:]), pagesInUse: u64(b[40:]), txid: u64(b[48:])}, nil
}

// pageWalk is a depth-first walk through all pages of a file.
type pageWalk struct {
	f          io.ReaderAt
	pageSize   int64
	pagesInUse uint64
	visited    []bool // by page number
}

// bucketWalk is the state of the walk within one bucket.
type bucketWalk struct {
	isRoot     bool // this is the root bucket, which contains the other buckets
	isSettings bool // this is the bucket with the settings

	lastKey     []byte // the key that the walk has visited last
	afterBranch bool   // lastKey is from a branch element, so the first key in its child page must equal it
}

// inOrder records the next key of the walk, and reports whether it may follow the previous key.
// Keys must ascend, except that a child page starts with the key of the branch element that points to it. branch says
// whether key is from a branch element.
func (bucket *bucketWalk) inOrder(key []byte, branch bool) bool {
	order := bytes.Compare(key, bucket.lastKey)
	ok := order > 0
	if bucket.afterBranch {
		ok = order == 0
	}
	bucket.lastKey, bucket.afterBranch = key, branch
	return ok
}

// settingsBucket is the bucket in which raft-boltdb keeps the values of its stable store.
const settingsBucket = "conf"

// settingKeys returns all keys that a node stores in settingsBucket. Their values are the current term, the term of the
// last vote, the candidate of that vote, the id of the log's owner, and the list of the journal's files. Any other
// key in that bucket is the result of damage, which would silently hide one of these settings.
func settingKeys() []string {
	return []string{termKey, "LastVoteTerm", "LastVoteCand", string(logOwnerKey), string(journalListKey)}
}

// checkTree checks page id and all pages below it.
func (w *pageWalk) checkTree(bucket *bucketWalk, id uint64, depth int) error {
	b, err := w.readPage(id)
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
	// An empty bucket has no page of its own. So if a page of the settings is empty, its element count is damaged.
	if bucket.isSettings && len(elements) == 0 {
		return fmt.Errorf("page %d has lost its settings", id)
	}
	return w.checkElements(bucket, elements, depth)
}

// readPage reads page id, including its overflow pages, and marks them as visited.
func (w *pageWalk) readPage(id uint64) ([]byte, error) {
	if id < 2 || id >= w.pagesInUse { // pages 0 and 1 are the meta pages
		return nil, fmt.Errorf("it refers to page %d of %d", id, w.pagesInUse)
	}
	head := make([]byte, boltPageHead)
	if _, err := w.f.ReadAt(head, int64(id)*w.pageSize); err != nil {
		return nil, fmt.Errorf("page %d cannot be read: %w", id, err)
	}
	overflow := uint64(u32(head[12:]))
	// The header must have this page's number, and the overflow pages must be among the pages in use.
	if u64(head) != id || overflow >= w.pagesInUse-id {
		return nil, fmt.Errorf("what is at page %d is none, or another", id)
	}
	for p := id; p <= id+overflow; p++ {
		if w.visited[p] {
			return nil, fmt.Errorf("page %d is in use twice", p)
		}
		w.visited[p] = true
	}
	b := make([]byte, int64(overflow+1)*w.pageSize)
	if _, err := w.f.ReadAt(b, int64(id)*w.pageSize); err != nil {
		return nil, fmt.Errorf("page %d cannot be read: %w", id, err)
	}
	return b, nil
}

// checkElements checks the elements of a page, and the pages and buckets that they point to.
func (w *pageWalk) checkElements(bucket *bucketWalk, elements []element, depth int) error {
	for _, e := range elements {
		var err error
		switch {
		case !bucket.inOrder(e.key, e.branch):
			err = fmt.Errorf("the key %q is out of order", e.key)
		case e.branch:
			err = w.checkTree(bucket, e.page, depth+1)
		case bucket.isRoot && e.flags == boltBucketLeaf:
			err = w.checkBucket(string(e.key), e.value, depth+1)
		case bucket.isRoot || e.flags != 0: // the root bucket may contain only buckets, and other buckets only values
			err = fmt.Errorf("%q is of the wrong kind", e.key)
		case bucket.isSettings && !slices.Contains(settingKeys(), string(e.key)):
			err = fmt.Errorf("%q is nothing that a node stores", e.key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkBucket checks the bucket that a leaf element's value describes. The value begins with the number of the bucket's
// root page. For a small bucket, that number is 0, and the bucket's only page follows inline, within the value.
func (w *pageWalk) checkBucket(name string, value []byte, depth int) error {
	if len(value) < boltBucketHead {
		return fmt.Errorf("bucket %q is cut off", name)
	}
	bucket := &bucketWalk{isSettings: name == settingsBucket}
	root, inline := u64(value), value[boltBucketHead:]
	if root != 0 && len(inline) == 0 {
		return w.checkTree(bucket, root, depth)
	}
	elements, used, err := readElements(inline)
	if err != nil {
		return fmt.Errorf("bucket %q: %w", name, err)
	}
	// A bucket with an inline page must have no root page, and the inline page must be a leaf.
	if root != 0 || u16(inline[8:]) != boltLeaf {
		return fmt.Errorf("bucket %q is a value and has pages", name)
	}
	if used != len(inline) {
		return fmt.Errorf("bucket %q has %d bytes, and its elements take %d", name, len(inline), used)
	}
	return w.checkElements(bucket, elements, depth)
}

// element is one item of a page: a key with a child page (in a branch), or a key with a value (in a leaf).
type element struct {
	branch     bool
	flags      uint32 // only in a leaf
	page       uint64 // the child page; only in a branch
	key, value []byte
}

// readElements returns the elements of a page, and how many bytes of the page they use. bbolt writes all element
// headers, and then all keys and values, without gaps. So a wrong count, position or length is detected because
// the next key is not where its header says.
func readElements(b []byte) (elements []element, used int, err error) {
	if len(b) < boltPageHead {
		return nil, 0, errors.New("it is cut off")
	}
	kind, count := u16(b[8:]), int(u16(b[10:]))
	used = boltPageHead + count*boltElementHead
	// The page must be a leaf or a branch, and must be large enough for its elements' headers.
	if kind != boltLeaf && kind != boltBranch || used > len(b) {
		return nil, 0, errors.New("it is neither branch nor leaf")
	}
	for i := range count {
		at := boltPageHead + i*boltElementHead
		head := b[at:]
		e := element{branch: kind == boltBranch}
		var pos, keySize, valueSize uint32 // pos is the distance from the element's header to its key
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
		// The key must begin where the used bytes end, and the key and the value must fit into the page.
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
