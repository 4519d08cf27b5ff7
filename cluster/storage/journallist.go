package storage

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// journalFiles are the files of a journal, and the list of those that count.
type journalFiles interface {
	list() ([]listed, error)
	setList([]listed) error
	open(id uint32) (blockFile, error)
	make(id uint32) (blockFile, error) // with all its blocks written
	remove(id uint32) error
	removeUnlisted([]listed) error
}

// listed is a file in that list, and the generation whose records count.
type listed struct {
	id         uint32
	generation uint64
}

// journalPrefix is what the names of the files begin with.
const journalPrefix = "raft.journal"

func journalName(id uint32) string { return fmt.Sprint(journalPrefix, id) }

// add puts a file behind the others.
func (j *journal) add(f *journalFile) {
	j.list = append(j.list, f)
	j.mu.Lock()
	defer j.mu.Unlock()
	for int(f.id) >= len(j.byID) {
		j.byID = append(j.byID, nil)
	}
	j.byID[f.id] = f
	j.last = f
}

// fileAfter returns the file behind this one. It makes one if there is none.
func (j *journal) fileAfter(f *journalFile) (*journalFile, error) {
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	if i := slices.Index(j.list, f) + 1; i < len(j.list) {
		return j.list[i], nil
	}
	if err := j.disk.usable(); err != nil { // after a failed write, raft.db may list a file that j.list lacks
		return nil, err
	}
	next, err := j.unlisted()
	if err == nil {
		j.progress()
		if err = next.begin(newGeneration()); err != nil { // some of its blocks may not be on the disk
			err = errors.Join(err, j.removeFile(next))
		}
	}
	if err != nil && !noRoom(err) && j.hasLostFiles() { // an exit could lose the only copy of the data
		return nil, err
	}
	if err != nil {
		return nil, j.disk.noteUnused(err)
	}
	j.progress()
	if err := j.setList(append(j.list, next)); err != nil {
		j.spare = append(j.spare, next)
		return nil, err
	}
	j.add(next)
	return next, nil
}

// unlisted takes a spare file, or makes one.
func (j *journal) unlisted() (*journalFile, error) {
	for len(j.spare) > 0 {
		f := j.spare[0]
		j.spare = j.spare[1:]
		// A lost file is better than none only if the log is lost anyway.
		if !f.isLost() || j.hasLostFiles() {
			return f, nil
		}
		_ = f.f.Close() // it has no entries
	}
	id := uint32(0)
	for slices.ContainsFunc(j.list, func(f *journalFile) bool { return f.id == id }) {
		id++
	}
	f, err := j.files.make(id)
	return &journalFile{f: f, id: id, size: j.fileBytes}, err
}

// hasLostFiles reports whether a file of the list is lost. The caller holds filesMu.
func (j *journal) hasLostFiles() bool { return slices.ContainsFunc(j.list, (*journalFile).isLost) }

func (j *journal) removeFile(f *journalFile) error {
	return errors.Join(f.f.Close(), j.files.remove(f.id))
}

func listOf(files []*journalFile) (list []listed) {
	for _, f := range files {
		list = append(list, listed{f.id, f.generation})
	}
	return list
}

func (j *journal) setList(files []*journalFile) error {
	err := j.files.setList(listOf(files))
	j.progress()
	return err
}

// newGeneration is a random number, which clients cannot guess. What they write is left behind in
// the files, and may look like records. Only the generation tells them apart.
func newGeneration() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}

// freeFiles takes the files before the oldest entry out of the list, or all of them.
func (j *journal) freeFiles(all bool) error {
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	n := 0
	j.mu.RLock()
	if all {
		n = len(j.list)
	} else if len(j.places) > 0 { // else a new log has begun meanwhile
		n = slices.Index(j.list, j.byID[j.places[0].id])
	}
	j.mu.RUnlock()
	if n <= 0 {
		return nil
	}
	if err := j.setList(j.list[n:]); err != nil {
		return err
	}
	j.spare = append(j.spare, j.list[:n]...)
	j.list = j.list[n:]
	return nil
}

// removeSpare removes a file if there are more than enough spare ones.
func (j *journal) removeSpare() (removed bool, err error) {
	j.filesMu.Lock()
	defer j.filesMu.Unlock()
	if len(j.spare) <= spareFiles {
		return false, nil
	}
	f := j.spare[0]
	j.spare = j.spare[1:]
	return true, j.removeFile(f)
}
