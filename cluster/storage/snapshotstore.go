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

// snapshotStore is Raft's store of snapshots. It also removes what a failed snapshot leaves behind,
// on a full disk above all. And it adds a checksum of meta.json, which says what entries and
// members a snapshot is of. (Raft's own checksum covers only the state.)
type snapshotStore struct {
	raft.SnapshotStore
	dir string
	log hclog.Logger

	mu   sync.Mutex      // guards open
	open map[string]bool // names of directories that are being written
}

const unfinishedSuffix = ".tmp"

// snapshotFlushBytes is how much of a snapshot is written between two flushes.
const snapshotFlushBytes = 8 << 20

// metaChecksumFile is the file with the checksum of meta.json.
const metaChecksumFile = "meta.sum"

func openSnapshots(dataDir string, log hclog.Logger) (*snapshotStore, error) {
	s, err := raft.NewFileSnapshotStoreWithLogger(dataDir, 2, log)
	if err != nil {
		return nil, cmp.Or(tryNewFile(dataDir), err) // Raft's error has only the text of its cause
	}
	t := &snapshotStore{SnapshotStore: s, dir: filepath.Join(dataDir, "snapshots"), log: log, open: make(map[string]bool)}
	t.clear() // what a crash left
	return t, nil
}

// tryNewFile returns why no file can be created in a directory, or nil.
func tryNewFile(dir string) error {
	f, err := os.CreateTemp(dir, "probe-*")
	if err != nil {
		return noroom.Explain(err)
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	remakeDataDir(filepath.Dir(s.dir)) // Raft would make it, too, but for all users to read
	sink, err := s.SnapshotStore.Create(version, index, term, c, cIndex, trans)
	if err != nil {
		s.clear()
		return nil, noroom.Explain(err)
	}
	name := sink.ID() + unfinishedSuffix
	s.open[name] = true
	return &snapshotSink{SnapshotSink: sink, store: s, name: name}, nil
}

// clear removes unfinished snapshots that nobody is writing.
func (s *snapshotStore) clear() {
	entries, _ := os.ReadDir(s.dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), unfinishedSuffix) && !s.open[e.Name()] {
			s.remove(e.Name())
		}
	}
}

// remove deletes an unfinished snapshot. It frees the space at once, though Raft may still have the
// file open.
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
	name      string
	unflushed int // bytes
	ended     bool
}

// Write flushes now and then, so that no flush takes long: a stop cannot interrupt one, and
// writes to the log wait for the same disk.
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

// Close makes the snapshot durable. Only then does Raft cut the log. The order is safe wherever a
// crash comes: first the directory's entries, then Raft's store flushes the files and renames the
// directory, and the checksum comes last.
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
		k.seal()
	}
	return err
}

func (k *snapshotSink) Cancel() error {
	if k.ended {
		return nil
	}
	// Its error is the same that ended the snapshot: it flushes before it removes.
	_ = k.SnapshotSink.Cancel()
	k.end()
	return nil
}

// end removes what is left under the name of an unfinished snapshot: nothing, if it
// was finished.
func (k *snapshotSink) end() {
	k.ended = true
	k.store.mu.Lock()
	defer k.store.mu.Unlock()
	delete(k.store.open, k.name)
	if _, err := os.Stat(filepath.Join(k.store.dir, k.name)); err == nil {
		k.store.remove(k.name)
	}
}

// seal writes the checksum of meta.json. A snapshot without one is valid: there may have been a
// crash before this.
func (k *snapshotSink) seal() {
	dir := filepath.Join(k.store.dir, k.ID())
	b, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err == nil {
		err = datadir.ReplaceFile(filepath.Join(dir, metaChecksumFile), checksumLine(b))
	}
	if err != nil {
		k.store.log.Warn("writing the checksum of a snapshot's meta data failed", "error", err)
	}
}

func checksumLine(b []byte) []byte { return fmt.Appendf(nil, "%08x\n", checksum(b)) }
