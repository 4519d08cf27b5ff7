package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"

	"fencepost/cluster/datadir"
)

// Options configure a Store: where its files are, and how it reports failures.
type Options struct {
	Dir      *datadir.Dir     // the locked data directory
	Identity datadir.Identity // the contents of node.json
	// SaveIdentity stores the changed identity, after Open has marked a new log as this node's (see claimLog).
	SaveIdentity func(datadir.Identity) error

	Exit func(why string) // exits the process; called if the disk has failed, or its contents are damaged
	Log  hclog.Logger

	DiskFull      prometheus.Gauge    // 1 while the disk is full
	AppendSeconds prometheus.Observer // how long each append takes
}

// Store is a node's persistent Raft state. It implements raft.LogStore and raft.StableStore (for the term and the
// vote), and has the snapshot store. The package comment lists its layers.
type Store struct {
	*AsyncLog // the top of the layers for the log, the term and the vote
	Snapshots raft.SnapshotStore

	newest  *newestSnapshot       // the top layer of Snapshots, which tracks the newest snapshot
	disk    *disk                 // knows whether the disk is full or has failed
	watched *watchedStore         // the watchdog's layer, which times each write
	bolt    *raftboltdb.BoltStore // raft.db; nil in a Store from New, which has no files
	journal *journal              // nil in a Store from New

	// These fields are not set in a Store from New, either. The method Missing uses them to detect files that
	// were deleted or truncated.
	path             string   // the data directory
	dir              *heldDir // an open handle of the data directory
	boltFile         *os.File // the handle through which bbolt uses raft.db
	boltBytesAtStart int64    // the size of raft.db, which bbolt never shrinks
}

// Open opens the store in a data directory. It verifies the files first, and fails if data is damaged or missing.
func Open(o Options) (*Store, error) {
	bolt, boltFile, err := openLog(o)
	if err != nil {
		return nil, err
	}
	boltInfo, err := boltFile.Stat()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open log store: %w", err), bolt.Close())
	}
	snaps, err := openSnapshots(o.Dir.Path, o.Log.Named("snapshots"))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open snapshot store: %w", err), bolt.Close())
	}
	dir, err := holdDir(o.Dir.Path)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the data directory: %w", err), bolt.Close())
	}
	s := &Store{Snapshots: snaps, disk: newDisk(o.Log, o.DiskFull, o.Exit), bolt: bolt, path: o.Dir.Path, dir: dir, boltFile: boltFile, boltBytesAtStart: boltInfo.Size()}
	settings := &checksumStore{bolt, s.disk}
	files := &storedFiles{dir: o.Dir.Path, identity: o.Identity, bolt: bolt} // read-only access, for the checks at startup
	if s.journal, err = readJournal(journalDir{o.Dir.Path, os.O_RDWR, files.readSetting, settings.Set, dir}, journalFileBytes); err != nil {
		return nil, errors.Join(adviseWipe(err), bolt.Close(), dir.close())
	}
	files.journal = s.journal
	// Verify the log, the vote and the snapshots before the journal repairs anything.
	if err = checkStored(files); err == nil {
		s.journal.appendSeconds = o.AppendSeconds
		err = s.journal.prepareForAppends(s.disk)
	}
	if err != nil {
		return nil, errors.Join(err, s.journal.close(), bolt.Close(), dir.close())
	}
	s.addLayers(s.journal, settings, s.journal.hasRoom)
	s.journal.noteProgress = s.watched.noteProgress // each finished step restarts the watchdog's timers
	return s, nil
}

// New builds a Store on the given stores instead of a data directory, for example in a simulation. It adds the
// same upper layers as Open (see addLayers). It ignores the directory and the identity in o. hasRoom reports whether
// entries are sure to fit on the disk; nil means that the disk is never full.
func New(logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore, hasRoom func([]*raft.Log) bool, o Options) *Store {
	if hasRoom == nil {
		hasRoom = func([]*raft.Log) bool { return true }
	}
	s := &Store{Snapshots: snaps, disk: newDisk(o.Log, o.DiskFull, o.Exit)}
	s.addLayers(diskTrackedLogs{logs, s.disk}, stable, hasRoom)
	return s
}

// addLayers wraps the underlying stores in the layers that Raft calls: the watchdog, AsyncLog, and the snapshot
// wrappers.
func (s *Store) addLayers(logs raft.LogStore, stable raft.StableStore, hasRoom func([]*raft.Log) bool) {
	s.watched = watchStore(logs, stable)
	s.watched.failAndExit = s.disk.failAndExit
	s.AsyncLog = newAsyncLog(s.watched, s.watched, hasRoom, s.disk.exit)
	s.newest = &newestSnapshot{SnapshotStore: snapshotsAfterLog{s.Snapshots, s.AsyncLog}}
	s.Snapshots = s.newest
}

// diskTrackedLogs wraps a log store that was passed to New. It does the bookkeeping that a real journal does by itself:
// it counts the written bytes, and passes the result of each append to the disk field, which handles write errors.
type diskTrackedLogs struct {
	raft.LogStore
	disk *disk
}

func (s diskTrackedLogs) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s diskTrackedLogs) StoreLogs(logs []*raft.Log) error {
	if err := s.disk.fatalError(); err != nil {
		return err
	}
	for _, l := range logs {
		s.disk.written.Add(uint64(len(l.Data)) + entryOverhead)
	}
	err := s.LogStore.StoreLogs(logs)
	// A real journal survives a lack of file descriptors, so do the same: notePrepareError doesn't exit on this error.
	if errors.Is(err, syscall.EMFILE) {
		return s.disk.notePrepareError(err)
	}
	return s.disk.noteWrite(err)
}

// Watch starts the watchdog, which calls exit if a write takes longer than bound. It runs until stop is called.
func (s *Store) Watch(bound time.Duration, exit func(why string)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { s.watched.watch(ctx, bound, exit) })
	return func() { cancel(); wg.Wait() }
}

// Written returns how many bytes have been written to the log, including those that it had when it was opened.
func (s *Store) Written() uint64 { return s.disk.written.Load() }

// Full returns the error that showed the disk to be full, or nil if it is not full.
func (s *Store) Full() error { return s.disk.fullError() }

// OutOfRoom reports whether the disk is full, and the log's preallocated files have at most a few pages left.
func (s *Store) OutOfRoom() bool {
	// Ask whether even one empty entry would still fit.
	return s.Full() != nil && !s.hasRoom([]*raft.Log{{Type: raft.LogNoop}})
}

// Filled returns a channel that receives a value when the disk becomes full.
func (s *Store) Filled() <-chan struct{} { return s.disk.filled }

// Retry tries again to create the log's next file, after the disk was full. Call Full for the result.
func (s *Store) Retry() {
	if s.journal != nil {
		s.journal.retry()
	}
}

// Close waits for writes and closes the files.
func (s *Store) Close() error {
	err := s.waitAll() // AsyncLog's background writes
	if s.bolt == nil {
		return err
	}
	return errors.Join(err, s.journal.close(), s.bolt.Close(), s.dir.close())
}

// openLog opens raft.db, and fails if it is damaged or belongs to another node. It also returns bbolt's handle of
// the file.
func openLog(o Options) (bolt *raftboltdb.BoltStore, file *os.File, err error) {
	path := o.Dir.File("raft.db")
	// Verify the file's structure first, because bbolt would crash at some damage, and overlook other damage.
	if err := checkPages(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, nil, adviseWipe(err)
	}
	// bbolt opens the file through this function, which keeps the handle for the caller.
	open := func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		file, err = os.OpenFile(name, flag, mode)
		return file, err
	}
	// Timeout limits the wait for the file's lock.
	err = catchPanic(func() (err error) {
		bolt, err = raftboltdb.New(raftboltdb.Options{
			Path:        path,
			BoltOptions: &bbolt.Options{Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, OpenFile: open},
		})
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("open log store: %w", err)
	}
	if err := claimLog(bolt, o); err != nil {
		return nil, nil, errors.Join(err, bolt.Close())
	}
	return bolt, file, nil
}

// logOwnerKey is the key under which raft.db stores the id of the node that created the log.
var logOwnerKey = []byte("fencepost-id")

// claimLog checks that the log belongs to this node. If the log is new, claimLog stores the node's id in it, under
// logOwnerKey, and then sets HasLog in the node's identity.
//
// claimLog fails if the log was lost or swapped. The node then no longer knows what it voted for and acknowledged, so
// it must not continue under its identity (P9).
func claimLog(store raft.StableStore, o Options) error {
	id := o.Identity
	owner, err := getValue(store, logOwnerKey)
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return adviseWipe(fmt.Errorf("read whose log this is: %w", err))
	}
	switch {
	case string(owner) == id.ID && id.HasLog: // this node's log, already claimed
		return nil
	case len(owner) > 0 && string(owner) != id.ID, id.HasLog: // another node's log, or this node's log was lost
		return fmt.Errorf("%s is not the log that node %q made (it was lost, or exchanged): "+
			"wipe the data directory, and the node joins again as a new member", o.Dir.File("raft.db"), id.ID)
	}
	if err := setValue(store, logOwnerKey, []byte(id.ID)); err != nil {
		return fmt.Errorf("mark the log: %w", err)
	}
	id.HasLog = true
	return o.SaveIdentity(id)
}

// CreateLog creates a raft.db without entries at path, for the node with this id. A recovery uses it. term becomes
// the node's current term, and must be at least the term of its snapshot. Otherwise a node with less data could win
// an election.
func CreateLog(path, id string, term uint64) error {
	bolt, err := raftboltdb.New(raftboltdb.Options{
		Path: path, BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return err
	}
	return errors.Join(
		setValue(bolt, logOwnerKey, []byte(id)),
		setValue(bolt, []byte(termKey), binary.BigEndian.AppendUint64(nil, term)),
		bolt.Close(),
	)
}
