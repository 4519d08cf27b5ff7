package storage

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file finds and verifies the Raft snapshots in a data directory, without changing anything. Each snapshot is
// a directory with state.bin (the state), meta.json (Raft's metadata), and usually meta.sum (our checksum of
// meta.json).

// StoredSnapshot is the newest intact snapshot in a data directory. Index is 0 if there is none.
type StoredSnapshot struct {
	Index, Term uint64 // the Raft index and the term of the last entry that the snapshot covers
	path        string // the path of state.bin; empty if there is no snapshot
	// These are from the snapshot's header. base is the offset from Raft indexes to public indexes. restoreFloor is
	// the public index to which the last restore or recovery jumped, or 0 if there was none.
	base, restoreFloor uint64

	damaged []snapshotDir // the damaged snapshots in the same data directory, newest first
}

// Read loads the snapshot's state. If there is no snapshot, it returns an empty state.
func (s StoredSnapshot) Read() (*fsm.State, error) {
	if s.path == "" {
		return fsm.New(), nil
	}
	f, err := os.Open(s.path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	state, err := fsm.ReadSnapshot(f)
	if err != nil {
		return nil, fmt.Errorf("newest snapshot %s: %w", s.path, err)
	}
	return state, nil
}

// snapshotDir is the directory of a finished snapshot.
type snapshotDir struct {
	path        string
	index, term uint64 // parsed from the directory's name
	damageErr   error  // what is wrong with the snapshot; nil if no damage was found
}

// NewestSnapshot returns the newest intact snapshot in a data directory. It verifies the state of that snapshot and
// of all newer ones. Of older ones, it checks only the metadata.
//
// A damaged snapshot is not an error here, but is listed in the result, because it may be harmless. A node that was
// killed while it deleted an old snapshot leaves part of it behind. And the log may still have all entries of a
// damaged newer snapshot.
//
// Raft's own store can't be used for this: it creates directories and files when it is opened, and silently skips
// what it can't read.
func NewestSnapshot(dataDir, clusterID string) (newest StoredSnapshot, err error) {
	dirs, err := snapshotDirs(dataDir)
	if err != nil {
		return newest, err
	}
	var damaged []snapshotDir
	for _, d := range dirs {
		state := filepath.Join(d.path, "state.bin")
		sum, err := checkMeta(d)
		if err == nil && newest.path == "" { // no intact snapshot has been found yet
			if err = checkState(state, sum); err == nil {
				newest = StoredSnapshot{Index: d.index, Term: d.term, path: state}
			}
		}
		if isAccessError(err) { // no proof of damage
			return newest, fmt.Errorf("snapshot %s: %w", d.path, err)
		}
		if err != nil {
			d.damageErr = fmt.Errorf("snapshot %s: %w", d.path, err)
			damaged = append(damaged, d)
		}
	}
	newest.damaged = damaged
	if newest.path == "" {
		return newest, nil
	}
	header, err := readHeader(newest.path, clusterID)
	if err != nil {
		return newest, fmt.Errorf("newest snapshot %s: %w", newest.path, err)
	}
	newest.base, newest.restoreFloor = header.Base, header.RestoreFloor
	return newest, nil
}

// snapshotDirs lists the directories of finished snapshots, newest first. Their names have the form
// term-index-milliseconds.
func snapshotDirs(dataDir string) (dirs []snapshotDir, err error) {
	dir := filepath.Join(dataDir, "snapshots")
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) { // the directory is created at the node's first start
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	for _, e := range entries {
		name := e.Name()
		// Skip files, and snapshots that Raft has not finished writing (*.tmp). Also skip lost+found, which exists if
		// the directory is the root of an ext4 file system.
		if !e.IsDir() || strings.HasSuffix(name, unfinishedSuffix) || name == "lost+found" {
			continue
		}
		d := snapshotDir{path: filepath.Join(dir, name)}
		var ms uint64
		// Sscanf ignores trailing text, so format the numbers again, and compare the result with the name.
		if _, err := fmt.Sscanf(name, "%d-%d-%d", &d.term, &d.index, &ms); err != nil || name != fmt.Sprintf("%d-%d-%d", d.term, d.index, ms) {
			return nil, fmt.Errorf("%s is no snapshot: move it out of the data directory", d.path)
		}
		dirs = append(dirs, d)
	}
	slices.SortFunc(dirs, func(a, b snapshotDir) int {
		return cmp.Or(cmp.Compare(b.term, a.term), cmp.Compare(b.index, a.index), cmp.Compare(b.path, a.path))
	})
	return dirs, nil
}

// checkMeta verifies meta.json, and checks that state.bin exists and has the right size. It returns the checksum
// that meta.json records for the state.
func checkMeta(d snapshotDir) (stateSum []byte, err error) {
	b, err := os.ReadFile(filepath.Join(d.path, "meta.json"))
	if err != nil {
		return nil, err
	}
	var meta struct {
		ID          string
		Index, Term uint64
		Size        int64
		CRC         []byte
	}
	if err := json.Unmarshal(b, &meta); err != nil {
		return nil, fmt.Errorf("its meta data is damaged: %w", err)
	}
	if meta.ID != filepath.Base(d.path) || meta.Index != d.index || meta.Term != d.term {
		return nil, fmt.Errorf("its meta data is damaged: it is of snapshot %s, of entry %d in term %d", meta.ID, meta.Index, meta.Term)
	}
	// Compare meta.json with its checksum in meta.sum, if that can be read. A crash can leave an intact snapshot
	// without that file.
	sum, err := os.ReadFile(filepath.Join(d.path, metaChecksumFile))
	if err == nil && string(sum) != string(checksumLine(b)) {
		return nil, errors.New("its meta data is damaged: its checksum differs")
	}
	info, err := os.Stat(filepath.Join(d.path, "state.bin"))
	if err == nil && info.Size() != meta.Size {
		err = fmt.Errorf("it is damaged: its state has %d bytes instead of %d", info.Size(), meta.Size)
	}
	return meta.CRC, err
}

// isAccessError reports whether err is an I/O or permission error, in which case the file itself may be intact. A
// missing file does not count.
func isAccessError(err error) bool {
	var p *fs.PathError
	return errors.As(err, &p) && !errors.Is(err, os.ErrNotExist)
}

// checkState compares a snapshot's state with its checksum.
func checkState(path string, sum []byte) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	h := crc64.New(crc64.MakeTable(crc64.ECMA))
	if _, err := io.Copy(h, f); err != nil {
		return err
	}
	if string(h.Sum(nil)) != string(sum) {
		return errors.New("it is damaged: its checksum differs")
	}
	return nil
}

// readHeader reads the header of a snapshot, and checks that it is of this cluster.
func readHeader(path, clusterID string) (*fsmpb.Header, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	header, err := fsm.ReadSnapshotHeader(f)
	if err != nil {
		return nil, err
	}
	if header.ClusterId != "" && header.ClusterId != clusterID {
		return nil, fmt.Errorf("it is of cluster %s, and node.json of %s", header.ClusterId, clusterID)
	}
	return header, nil
}
