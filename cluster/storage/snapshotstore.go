package storage

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/internal/noroom"
)

// snapshotStore wraps Raft's file snapshot store, which keeps each snapshot in a directory with two files:
// state.bin has the state, and meta.json has the snapshot's index, term and members. The wrapper removes the
// remains of failed snapshots, which matters most on a full disk. It also adds a checksum of meta.json, because
// Raft's own checksum covers only the state.
type snapshotStore struct {
	raft.SnapshotStore
	dir string // the directory "snapshots" in the data directory
	log hclog.Logger

	mu         sync.Mutex      // guards inProgress
	inProgress map[string]bool // names of directories that are being written
}

// unfinishedSuffix ends the name of a snapshot's directory until Raft has finished writing it.
const unfinishedSuffix = ".tmp"

// snapshotFlushBytes is how much of a snapshot is written between two flushes.
const snapshotFlushBytes = 8 << 20

// metaChecksumFile is the file with the checksum of meta.json.
const metaChecksumFile = "meta.sum"

// openSnapshots opens the snapshot store of a data directory. The store retains the two newest snapshots.
func openSnapshots(dataDir string, log hclog.Logger) (*snapshotStore, error) {
	fileStore, err := raft.NewFileSnapshotStoreWithLogger(dataDir, 2, log)
	if err != nil {
		// Raft's error doesn't wrap its cause, such as a full disk. So try to create a file, and prefer that error.
		return nil, cmp.Or(tryNewFile(dataDir), err)
	}
	store := &snapshotStore{SnapshotStore: fileStore, dir: filepath.Join(dataDir, "snapshots"), log: log, inProgress: make(map[string]bool)}
	store.removeAbandoned() // after a crash, there may be unfinished snapshots
	return store, nil
}

// tryNewFile creates and removes a temporary file in dir, and returns the error if that fails.
func tryNewFile(dir string) error {
	f, err := os.CreateTemp(dir, "probe-*")
	if err != nil {
		return noroom.Explain(err) // if the disk has no space, adds a hint about inodes
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// Create starts a new snapshot. If that fails, it removes the directory that Raft may have left.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// If the data directory was deleted, create it again with mode 0700. Raft would make it readable by all users.
	remakeDataDir(filepath.Dir(s.dir))
	sink, err := s.SnapshotStore.Create(version, index, term, c, cIndex, trans)
	if err != nil {
		s.removeAbandoned()
		return nil, noroom.Explain(err)
	}
	name := sink.ID() + unfinishedSuffix
	s.inProgress[name] = true
	return &snapshotSink{SnapshotSink: sink, store: s, name: name}, nil
}

// removeAbandoned removes the unfinished snapshots that are no longer being written.
func (s *snapshotStore) removeAbandoned() {
	entries, _ := os.ReadDir(s.dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), unfinishedSuffix) && !s.inProgress[e.Name()] {
			s.remove(e.Name())
		}
	}
}

// remove deletes an unfinished snapshot. It truncates the state file first, which frees the disk space immediately
// even if Raft still has the file open.
func (s *snapshotStore) remove(name string) {
	path := filepath.Join(s.dir, name)
	if err := os.Truncate(filepath.Join(path, "state.bin"), 0); err != nil && !errors.Is(err, os.ErrNotExist) {
		s.log.Warn("emptying an unfinished snapshot failed", "name", name, "error", err)
	}
	if err := os.RemoveAll(path); err != nil {
		s.log.Warn("removing an unfinished snapshot failed", "name", name, "error", err)
	}
}

// snapshotSink is one snapshot that is being written.
type snapshotSink struct {
	raft.SnapshotSink
	store     *snapshotStore
	name      string // the name of the unfinished snapshot's directory
	unflushed int    // bytes written since the last flush
	ended     bool   // the sink was closed or cancelled
}

// Write writes a part of the state, and flushes the file after about every snapshotFlushBytes bytes. A single
// long flush would delay writes to the log on the same disk, and also a shutdown, which can't interrupt it.
func (k *snapshotSink) Write(b []byte) (int, error) {
	if k.unflushed+len(b) > snapshotFlushBytes {
		if err := datadir.SyncPath(filepath.Join(k.store.dir, k.name, "state.bin")); err != nil {
			return 0, err
		}
		k.unflushed = 0
	}
	n, err := k.SnapshotSink.Write(b)
	k.unflushed += n
	return n, err
}

// Close makes the snapshot durable. Raft compacts the log only afterwards. The order of the steps makes a crash safe
// at any point:
//   - Close flushes the unfinished directory, so that the names of its files are durable.
//   - Raft's store flushes the files, and renames the directory, which finishes the snapshot.
//   - Close writes the checksum of meta.json.
func (k *snapshotSink) Close() error {
	if k.ended {
		return k.SnapshotSink.Close()
	}
	if err := datadir.SyncPath(filepath.Join(k.store.dir, k.name)); err != nil {
		return errors.Join(err, k.Cancel())
	}
	err := k.SnapshotSink.Close()
	k.end()
	if err == nil {
		k.writeMetaChecksum()
	}
	return err
}

// Cancel abandons the snapshot, and removes its files.
func (k *snapshotSink) Cancel() error {
	if k.ended {
		return nil
	}
	// Ignore the error. Raft's Cancel begins with a flush, which may fail for the same reason as the snapshot did,
	// such as a full disk. It then leaves the files behind, but end removes them.
	_ = k.SnapshotSink.Cancel()
	k.end()
	return nil
}

// end marks the sink as ended, and removes its temporary directory if that still exists. A finished snapshot has
// been renamed by then, and stays.
func (k *snapshotSink) end() {
	k.ended = true
	k.store.mu.Lock()
	defer k.store.mu.Unlock()
	delete(k.store.inProgress, k.name)
	if _, err := os.Stat(filepath.Join(k.store.dir, k.name)); err == nil {
		k.store.remove(k.name)
	}
}

// writeMetaChecksum writes the checksum of meta.json, and only logs a failure. A snapshot without this checksum is
// still valid, because a crash may come just before this step.
func (k *snapshotSink) writeMetaChecksum() {
	dir := filepath.Join(k.store.dir, k.ID())
	b, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err == nil {
		err = datadir.ReplaceFile(filepath.Join(dir, metaChecksumFile), checksumLine(b))
	}
	if err != nil {
		k.store.log.Warn("writing the checksum of a snapshot's meta data failed", "error", err)
	}
}

// checksumLine returns the contents of metaChecksumFile for the meta.json in b: its CRC-32C, in hexadecimal.
func checksumLine(b []byte) []byte { return fmt.Appendf(nil, "%08x\n", checksum(b)) }
