package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/hashicorp/raft"
)

// Missing finds what the next start would need, and was deleted or replaced since the store was opened.
// files names the node's identity and parts of its log. snapshot is true if the newest snapshot is
// gone, and the log doesn't make up for it. On a hung disk, it may block.
func (s *Store) Missing() (files []string, snapshot bool) {
	return s.missingFiles(), s.snapshotIsMissing()
}

func (s *Store) missingFiles() (names []string) {
	if s.journal == nil {
		return nil
	}
	if isAbsent(filepath.Join(s.path, "node.json")) {
		names = append(names, "node.json")
	}
	if isUnlinked(s.boltFile) {
		names = append(names, "raft.db")
	}
	if s.journal.hasUnlinkedFile() {
		names = append(names, journalPrefix+"*")
	}
	return names
}

// hasUnlinkedFile leaves out the spare files, which the next start doesn't read.
// It doesn't hold filesMu while it looks, or appends would wait for that.
func (j *journal) hasUnlinkedFile() bool {
	j.filesMu.Lock()
	list := slices.Clone(j.list)
	j.filesMu.Unlock()
	return slices.ContainsFunc(list, (*journalFile).isUnlinked)
}

func (f *journalFile) isUnlinked() bool {
	file, onDisk := f.f.(diskFile)
	return onDisk && isUnlinked(file.File)
}

func (s *Store) snapshotIsMissing() bool {
	newest := s.newest.stored.Load()
	if newest == nil || s.hasSnapshot(newest) {
		return false
	}
	if s.newest.stored.Load() != newest { // later ones have displaced it
		return false
	}
	first, firstErr := s.FirstIndex()
	last, lastErr := s.LastIndex()
	return firstErr == nil && lastErr == nil && (first != 1 || last < newest.Index)
}

// hasSnapshot is true in case of doubt.
func (s *Store) hasSnapshot(want *raft.SnapshotMeta) bool {
	if s.journal == nil {
		all, err := s.Snapshots.List()
		return err != nil || len(all) > 0 && all[0].Index >= want.Index
	}
	dir := filepath.Join(s.path, "snapshots", want.ID)
	return !isAbsent(filepath.Join(dir, "meta.json")) && !isAbsent(filepath.Join(dir, "state.bin"))
}

// isUnlinked reports whether the name of an open file leads to no file, or to another one. It is false
// for a closed file, and the journal closes a file before it removes it.
//
// Both are examined each time, because overlayfs may change the numbers that identify a file.
func isUnlinked(f *os.File) bool {
	named, nameErr := os.Stat(f.Name())
	open, err := f.Stat()
	if err != nil {
		return false
	}
	if nameErr != nil {
		return leadsNowhere(nameErr)
	}
	return !os.SameFile(named, open)
}

func isAbsent(path string) bool {
	_, err := os.Stat(path)
	return leadsNowhere(err)
}

func leadsNowhere(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
