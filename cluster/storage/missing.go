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

// This file detects files that were deleted, replaced or truncated while the node runs. Writes to such a file
// still succeed as long as it is open, so the node would otherwise notice the loss only at its next start.
//
// A Store whose journal is nil has no data directory: it is built on other stores, for example in a simulation.

// Missing reports data that the next start would need, but that was deleted, replaced or truncated since the store
// was opened. files names the affected files among node.json, raft.db and the journal. snapshot is true if the newest
// snapshot is missing, and the log can't replace it. On a hung disk, Missing may block.
func (s *Store) Missing() (files []string, snapshot bool) {
	return s.missingFiles(), s.snapshotIsMissing()
}

func (s *Store) missingFiles() (names []string) {
	if s.journal == nil {
		return nil
	}
	identity, err := os.ReadFile(filepath.Join(s.path, "node.json"))
	if isNoSuchPath(err) || err == nil && !json.Valid(identity) { // the file is missing, or is no longer valid JSON
		names = append(names, "node.json")
	}
	if isUnlinked(s.boltFile) || isShorter(s.boltFile, s.boltBytesAtStart) {
		names = append(names, "raft.db")
	}
	if s.journal.hasMissingFile() {
		names = append(names, journalPrefix+"*")
	}
	return names
}

// hasMissingFile reports whether a listed journal file is lost. It ignores the spare files, which the next start
// doesn't read. It doesn't hold filesMu while it checks the files, because that would delay appends.
func (j *journal) hasMissingFile() bool {
	j.filesMu.Lock()
	list := slices.Clone(j.list)
	j.filesMu.Unlock()
	return slices.ContainsFunc(list, (*journalFile).isLost)
}

// isLost reports whether the file was deleted, replaced or truncated.
func (f *journalFile) isLost() bool {
	file, onDisk := f.file.(diskFile) // false for a fake file in a test
	return onDisk && (isUnlinked(file.File) || f.noteTruncation())
}

// noteTruncation reports whether the file is shorter than its fixed size, or was at an earlier call. It remembers a
// truncation because a later write to the file's last page restores the size, but not the lost records. The journal
// therefore also calls noteTruncation just before such a write.
func (f *journalFile) noteTruncation() bool {
	if file, onDisk := f.file.(diskFile); onDisk && isShorter(file.File, f.size) {
		f.truncated.Store(true)
	}
	return f.truncated.Load()
}

// snapshotIsMissing reports whether the newest snapshot is missing, and the log can't replace it. The log can do so
// only if it has every entry from index 1 up to the snapshot's index.
func (s *Store) snapshotIsMissing() bool {
	newest := s.newest.stored.Load() // the newest snapshot that this process has opened or written; nil if none
	if newest == nil || s.hasSnapshot(newest) {
		return false
	}
	if s.newest.stored.Load() != newest { // Raft may have removed it meanwhile, in favour of newer ones
		return false
	}
	first, firstErr := s.FirstIndex()
	last, lastErr := s.LastIndex()
	return firstErr == nil && lastErr == nil && (first != 1 || last < newest.Index)
}

// hasSnapshot reports whether the snapshot is still stored. If an error prevents the check, it returns true.
func (s *Store) hasSnapshot(want *raft.SnapshotMeta) bool {
	if s.journal == nil {
		all, err := s.Snapshots.List()
		return err != nil || len(all) > 0 && all[0].Index >= want.Index
	}
	// checkMeta verifies the snapshot's metadata, and the size of its state file.
	_, err := checkMeta(snapshotDir{path: filepath.Join(s.path, "snapshots", want.ID), index: want.Index, term: want.Term})
	// The snapshot counts as stored if it passed the check. It also does after an I/O or permission error, unless that
	// error says that the path doesn't exist.
	return err == nil || isAccessError(err) && !isNoSuchPath(err)
}

// isUnlinked reports whether the path of an open file now leads to no file, or to a different one. It returns
// false for a closed file. The journal closes a file before it removes it, so its own removals don't count.
//
// Files are compared by their device and inode numbers. overlayfs may change those while a file is open, so
// isUnlinked reads them again on each call.
func isUnlinked(f *os.File) bool {
	named, nameErr := os.Stat(f.Name())
	open, err := f.Stat()
	if err != nil {
		return false
	}
	if nameErr != nil {
		return isNoSuchPath(nameErr)
	}
	return !os.SameFile(named, open)
}

// isShorter reports whether an open file has fewer than size bytes. It returns false for a closed file.
func isShorter(f *os.File, size int64) bool {
	info, err := f.Stat()
	return err == nil && info.Size() < size
}

// isNoSuchPath reports whether err means that there is no file at a path.
func isNoSuchPath(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
