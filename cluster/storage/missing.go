package storage

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/hashicorp/raft"
)

// Missing finds what the next start would need, and was deleted, replaced or truncated since the store was opened.
// files names the node's identity and parts of its log. snapshot is true if the newest snapshot is
// gone, and the log doesn't make up for it. On a hung disk, it may block.
func (s *Store) Missing() (files []string, snapshot bool) {
	return s.missingFiles(), s.snapshotIsMissing()
}

func (s *Store) missingFiles() (names []string) {
	if s.journal == nil {
		return nil
	}
	identity, err := os.ReadFile(filepath.Join(s.path, "node.json"))
	if leadsNowhere(err) || err == nil && !json.Valid(identity) {
		names = append(names, "node.json")
	}
	if isUnlinked(s.boltFile) || isShorter(s.boltFile, s.boltBytes) {
		names = append(names, "raft.db")
	}
	if s.journal.hasMissingFile() {
		names = append(names, journalPrefix+"*")
	}
	return names
}

// hasMissingFile leaves out the spare files, which the next start doesn't read.
// It doesn't hold filesMu while it looks, or appends would wait for that.
func (j *journal) hasMissingFile() bool {
	j.filesMu.Lock()
	list := slices.Clone(j.list)
	j.filesMu.Unlock()
	return slices.ContainsFunc(list, (*journalFile).isLost)
}

// isLost reports whether the file was deleted, replaced or truncated.
func (f *journalFile) isLost() bool {
	file, onDisk := f.f.(diskFile)
	return onDisk && (isUnlinked(file.File) || f.noteTruncation())
}

// noteTruncation reports whether the file is too short, or has been. A write to its last page
// gives it its size back, but not its records, so that write calls this first.
func (f *journalFile) noteTruncation() bool {
	if file, onDisk := f.f.(diskFile); onDisk && isShorter(file.File, f.size) {
		f.truncated.Store(true)
	}
	return f.truncated.Load()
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
	_, err := checkMeta(snapshotDir{path: filepath.Join(s.path, "snapshots", want.ID), index: want.Index, term: want.Term})
	return err == nil || unreadable(err) && !leadsNowhere(err)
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

// isShorter is false for a closed file.
func isShorter(f *os.File, size int64) bool {
	info, err := f.Stat()
	return err == nil && info.Size() < size
}

func leadsNowhere(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
