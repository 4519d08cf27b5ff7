package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// journalListKey is the key under which raft.db stores the list of the journal's files. If the key is absent, the log
// has no entries yet.
var journalListKey = []byte("fencepost-journal")

// journalDir stores the journal's files in a data directory, and keeps the list of those files in raft.db. It is the
// real implementation of the interface journalFiles.
type journalDir struct {
	path       string                           // the data directory
	flag       int                              // os.O_RDWR or os.O_RDONLY, for opening existing files
	getSetting func(key []byte) ([]byte, error) // reads a value from raft.db; nil if it is absent
	setSetting func(key, value []byte) error    // writes a value to raft.db; nil if the journal is only read
	dir        *heldDir                         // an open handle of the directory; nil if the journal is only read
}

// diskFile is a file whose Sync flushes the data, but need not flush metadata such as the modification time.
type diskFile struct{ *os.File }

func (f diskFile) Sync() error { return dataSync(f.File) }

// file returns the path of the journal file with this id. Its name is journalPrefix, followed by the id.
func (d journalDir) file(id uint32) string { return filepath.Join(d.path, journalName(id)) }

// listItemBytes is the size of one item of the stored list: a file's id and its generation.
const listItemBytes = 4 + 8

// list reads the list of the journal's files from raft.db, oldest file first.
func (d journalDir) list() (list []listItem, err error) {
	b, err := d.getSetting(journalListKey)
	if err != nil {
		return nil, err
	}
	for ; len(b) >= listItemBytes; b = b[listItemBytes:] {
		list = append(list, listItem{binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint64(b[4:])})
	}
	return list, nil
}

// setList stores the list of the journal's files in raft.db.
func (d journalDir) setList(list []listItem) error {
	b := make([]byte, 0, len(list)*listItemBytes)
	for _, l := range list {
		b = binary.LittleEndian.AppendUint32(b, l.id)
		b = binary.LittleEndian.AppendUint64(b, l.generation)
	}
	return d.setSetting(journalListKey, b)
}

// open opens a listed file. It fails if the file is missing, or its size is not the fixed journalFileBytes, since
// acknowledged entries may then have been lost (P9).
func (d journalDir) open(id uint32) (blockFile, error) {
	f, err := os.OpenFile(d.file(id), d.flag, 0)
	if err != nil {
		return nil, fmt.Errorf("open the journal: %w", err)
	}
	info, err := f.Stat()
	if err == nil && info.Size() != journalFileBytes {
		err = fmt.Errorf("%s has %d bytes instead of %d", f.Name(), info.Size(), journalFileBytes)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return diskFile{f}, nil
}

// zeroFillBytes is the size of the writes that fill a new file with zeros. It is small to keep later appends fast.
// Linux would cache a large write in large chunks of memory, and would then process a whole chunk for each append, even
// of a single page.
const zeroFillBytes = 16 << 10

// make creates a journal file and fills it with zeros. That allocates all its blocks, so that no later write has
// to wait for the file system to update its metadata, or can find the disk full.
func (d journalDir) make(id uint32) (blockFile, error) {
	f, err := d.dir.create(journalName(id))
	if err != nil {
		return nil, err
	}
	zeros := make([]byte, zeroFillBytes)
	for at := int64(0); at < journalFileBytes && err == nil; at += int64(len(zeros)) {
		_, err = f.WriteAt(zeros, at)
	}
	if err == nil {
		err = d.dir.sync() // flushes the name; the contents are flushed with the file's first record
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), d.remove(id)) // free the partial file's disk space
	}
	return diskFile{f}, nil
}

func (d journalDir) remove(id uint32) error { return d.dir.remove(journalName(id)) }

// removeUnlisted removes all journal files that are not in list.
func (d journalDir) removeUnlisted(list []listItem) error {
	keep := make(map[string]bool)
	for _, l := range list {
		keep[journalName(l.id)] = true
	}
	return removeJournal(d.path, keep)
}

// RemoveJournal removes all journal files from a data directory. A recovery calls it after it has replaced raft.db.
func RemoveJournal(dir string) error { return removeJournal(dir, nil) }

// removeJournal removes the journal files in dir, except those whose names are in keep.
func removeJournal(dir string, keep map[string]bool) error {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if name := f.Name(); strings.HasPrefix(name, journalPrefix) && !keep[name] {
			err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
		}
	}
	return err
}
