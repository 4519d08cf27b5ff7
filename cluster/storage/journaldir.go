package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// journalList is the key in raft.db that has the list of the journal's files. Without it there are
// no entries yet.
var journalList = []byte("fencepost-journal")

// journalDir are a journal's files in a data directory.
type journalDir struct {
	path string
	flag int // to open them with
	get  func(key []byte) ([]byte, error)
	set  func(key, value []byte) error
	dir  *heldDir // nil for a reader
}

// diskFile is a file of which only the data matters.
type diskFile struct{ *os.File }

func (f diskFile) Sync() error { return dataSync(f.File) }

func (d journalDir) file(id uint32) string { return filepath.Join(d.path, journalName(id)) }

// listedBytes is what a file takes in the list: its number and its generation.
const listedBytes = 4 + 8

func (d journalDir) list() (list []listed, err error) {
	b, err := d.get(journalList)
	if err != nil {
		return nil, err
	}
	for ; len(b) >= listedBytes; b = b[listedBytes:] {
		list = append(list, listed{binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint64(b[4:])})
	}
	return list, nil
}

func (d journalDir) setList(list []listed) error {
	b := make([]byte, 0, len(list)*listedBytes)
	for _, l := range list {
		b = binary.LittleEndian.AppendUint32(b, l.id)
		b = binary.LittleEndian.AppendUint64(b, l.generation)
	}
	return d.set(journalList, b)
}

// open refuses a file that was lost or cut short, since acknowledged entries may have been in it (P9).
func (d journalDir) open(id uint32) (blockFile, error) {
	f, err := os.OpenFile(d.file(id), d.flag, 0)
	if err != nil {
		return nil, fmt.Errorf("open the journal: %w", err)
	}
	info, err := f.Stat()
	if err == nil && info.Size() != journalBytes {
		err = fmt.Errorf("%s has %d bytes instead of %d", f.Name(), info.Size(), journalBytes)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return diskFile{f}, nil
}

// zeroBytes is how much of a new file is written at a time. Linux caches a large write in large pieces,
// and later walks through a whole piece for every append of one page.
const zeroBytes = 16 << 10

// make writes all blocks of the file, so that no write to it has to wait for the file system's own
// journal, or can find the disk full.
func (d journalDir) make(id uint32) (blockFile, error) {
	f, err := d.dir.create(journalName(id))
	if err != nil {
		return nil, err
	}
	zeros := make([]byte, zeroBytes)
	for at := int64(0); at < journalBytes && err == nil; at += int64(len(zeros)) {
		_, err = f.WriteAt(zeros, at)
	}
	if err == nil {
		err = d.dir.sync() // the file's first record flushes the rest
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), d.remove(id)) // its room is needed
	}
	return diskFile{f}, nil
}

func (d journalDir) remove(id uint32) error { return d.dir.remove(journalName(id)) }

func (d journalDir) removeUnlisted(list []listed) error {
	keep := make(map[string]bool)
	for _, l := range list {
		keep[journalName(l.id)] = true
	}
	return removeJournal(d.path, keep)
}

// RemoveJournal removes the entries in a data directory whose raft.db was replaced.
func RemoveJournal(dir string) error { return removeJournal(dir, nil) }

func removeJournal(dir string, but map[string]bool) error {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if name := f.Name(); strings.HasPrefix(name, journalPrefix) && !but[name] {
			err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
		}
	}
	return err
}
