package storage

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// This file manages the life cycle of the journal's files. A file is created, or taken from the spare files, and
// added to the list in raft.db. When all its entries have been deleted, it leaves the list and becomes a spare
// file. Surplus spare files are removed.
//
// After each slow step, noteProgress restarts the watchdog's timers, so that a long operation doesn't count as hung.

// journalFiles stores a journal's files, and the ordered list of those that belong to the log. journalDir
// implements it for a data directory.
type journalFiles interface {
	list() ([]listItem, error)
	setList([]listItem) error
	open(id uint32) (blockFile, error)
	make(id uint32) (blockFile, error) // creates a file, with all its blocks written
	remove(id uint32) error
	removeUnlisted([]listItem) error // removes all journal files that are not in the given list
}

// A listItem describes a listed file: its id, and the generation that its valid records carry.
type listItem struct {
	id         uint32
	generation uint64
}

// journalPrefix begins the name of every journal file.
const journalPrefix = "raft.journal"

func journalName(id uint32) string { return fmt.Sprint(journalPrefix, id) }

// addToList appends a file to the list in memory. It does not update raft.db.
func (j *journal) addToList(f *journalFile) {
	j.list = append(j.list, f)
	j.mu.Lock()
	defer j.mu.Unlock()
	for int(f.id) >= len(j.byID) {
		j.byID = append(j.byID, nil)
	}
	j.byID[f.id] = f
	j.lastFile = f
}

// ensureFileAfter returns the file that follows f in the list, or the first file if f is not listed. If there is none,
// it prepares an empty file, and adds it to the list, in raft.db and in memory.
func (j *journal) ensureFileAfter(f *journalFile) (*journalFile, error) {
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	if i := slices.Index(j.list, f) + 1; i < len(j.list) { // Index returns -1 if f is not listed, so i is then 0
		return j.list[i], nil
	}
	// Stop if the disk has failed. After a failed write, raft.db may list a file that j.list lacks.
	if err := j.disk.fatalError(); err != nil {
		return nil, err
	}
	next, err := j.takeUnlistedFile()
	if err == nil {
		j.noteProgress()
		// Write the file's first record, with a new generation. If that fails, remove the file, because some of its
		// blocks may not be on the disk.
		if err = next.beginGeneration(newGeneration()); err != nil {
			err = errors.Join(err, j.removeFile(next))
		}
	}
	// Unless the disk is full, notePrepareError below normally exits the process. Avoid that if files of the log were
	// deleted or truncated, because the running process may then have the only copy of the data.
	if err != nil && !isOutOfSpace(err) && j.hasLostFiles() {
		return nil, err
	}
	if err != nil {
		return nil, j.disk.notePrepareError(err)
	}
	j.noteProgress()
	if err := j.setList(append(j.list, next)); err != nil {
		j.spare = append(j.spare, next)
		return nil, err
	}
	j.addToList(next)
	return next, nil
}

// takeUnlistedFile returns a file that is not in the list: a spare one, or else a new one with the lowest free id.
func (j *journal) takeUnlistedFile() (*journalFile, error) {
	for len(j.spare) > 0 {
		f := j.spare[0]
		j.spare = j.spare[1:]
		// isLost means that somebody has deleted, replaced or truncated the file. Normally, skip such a file, because
		// entries written to it would be missing at the next start. But if the log has lost files already, use it.
		if !f.isLost() || j.hasLostFiles() {
			return f, nil
		}
		_ = f.file.Close() // a spare file has no entries to lose
	}
	id := uint32(0)
	for slices.ContainsFunc(j.list, func(f *journalFile) bool { return f.id == id }) {
		id++
	}
	f, err := j.files.make(id)
	return &journalFile{file: f, id: id, size: j.fileBytes}, err
}

// hasLostFiles reports whether a listed file was deleted, replaced or truncated. The caller holds filesMu.
func (j *journal) hasLostFiles() bool { return slices.ContainsFunc(j.list, (*journalFile).isLost) }

func (j *journal) removeFile(f *journalFile) error {
	return errors.Join(f.file.Close(), j.files.remove(f.id))
}

// listOf converts open files to items of the list.
func listOf(files []*journalFile) (list []listItem) {
	for _, f := range files {
		list = append(list, listItem{f.id, f.generation})
	}
	return list
}

// setList stores the list of files in raft.db. It does not change j.list.
func (j *journal) setList(files []*journalFile) error {
	err := j.files.setList(listOf(files))
	j.noteProgress()
	return err
}

// newGeneration returns a random generation, which clients can't guess. A reused file still contains old entries,
// with values that clients wrote, and such a value could look like a record. Only the generation tells a real record
// from it.
func newGeneration() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}

// freeFiles turns listed files into spare files. If all is true, it does so with every file. Otherwise it does so
// with those that come before the file with the log's oldest entry.
func (j *journal) freeFiles(all bool) error {
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	freeCount := 0
	j.mu.RLock()
	if all {
		freeCount = len(j.list)
	} else if len(j.locations) > 0 { // if the log was emptied meanwhile, free nothing
		freeCount = slices.Index(j.list, j.byID[j.locations[0].fileID])
	}
	j.mu.RUnlock()
	if freeCount <= 0 {
		return nil
	}
	if err := j.setList(j.list[freeCount:]); err != nil {
		return err
	}
	j.spare = append(j.spare, j.list[:freeCount]...)
	j.list = j.list[freeCount:]
	return nil
}

// removeSpare removes one spare file if their number exceeds the limit, maxSpareFiles.
func (j *journal) removeSpare() (removed bool, err error) {
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	if len(j.spare) <= maxSpareFiles {
		return false, nil
	}
	f := j.spare[0]
	j.spare = j.spare[1:]
	return true, j.removeFile(f)
}
