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

// Options say where a node keeps what Raft stores, and whom to tell of failures.
type Options struct {
	Dir      *datadir.Dir
	Identity datadir.Identity
	// SaveIdentity stores an identity that has changed: a new log was marked as this node's.
	SaveIdentity func(datadir.Identity) error

	Exit func(why string) // ends the process: the disk has failed, or its contents are damaged
	Log  hclog.Logger

	DiskFull      prometheus.Gauge    // 1 while the disk is full
	AppendSeconds prometheus.Observer // how long each append takes
}

// Store is what Raft stores: the log, the votes, and snapshots.
type Store struct {
	*AsyncLog // log and votes, as Raft uses them
	Snapshots raft.SnapshotStore

	newest  *newestSnapshot
	disk    *disk
	watched *watchedStore
	bolt    *raftboltdb.BoltStore // nil: on simulated disks
	journal *journal              // the same

	// These are not set on simulated disks, either.
	path      string // of the data directory
	dir       *heldDir
	boltFile  *os.File // bolt's own
	boltBytes int64    // its size at the start; it never shrinks
}

// Open opens the files of a data directory, and refuses those that have lost anything.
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
	s := &Store{Snapshots: snaps, disk: newDisk(o.Log, o.DiskFull, o.Exit), bolt: bolt, path: o.Dir.Path, dir: dir, boltFile: boltFile, boltBytes: boltInfo.Size()}
	values := &checksumStore{bolt, s.disk}
	files := &storedFiles{dir: o.Dir.Path, id: o.Identity, bolt: bolt}
	if s.journal, err = readJournal(journalDir{o.Dir.Path, os.O_RDWR, files.value, values.Set, dir}, journalBytes); err != nil {
		return nil, errors.Join(adviseWipe(err), bolt.Close(), dir.close())
	}
	files.journal = s.journal
	if err = checkStored(files); err == nil {
		s.journal.appendSeconds = o.AppendSeconds
		err = s.journal.begin(s.disk)
	}
	if err != nil {
		return nil, errors.Join(err, s.journal.close(), bolt.Close(), dir.close())
	}
	s.stack(s.journal, values, s.journal.hasRoom)
	s.journal.progress = s.watched.noteProgress
	return s, nil
}

// New makes a Store of other stores, those of a simulation for example, with the same checks. Of
// the options it needs neither directory nor identity. A nil hasRoom means that the disk never is
// full.
func New(logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore, hasRoom func([]*raft.Log) bool, o Options) *Store {
	if hasRoom == nil {
		hasRoom = func([]*raft.Log) bool { return true }
	}
	s := &Store{Snapshots: snaps, disk: newDisk(o.Log, o.DiskFull, o.Exit)}
	s.stack(notedLogs{logs, s.disk}, stable, hasRoom)
	return s
}

// stack puts the layers between Raft and the stores.
func (s *Store) stack(logs raft.LogStore, stable raft.StableStore, hasRoom func([]*raft.Log) bool) {
	s.watched = watchStore(logs, stable)
	s.watched.fail = s.disk.fail
	s.AsyncLog = newAsyncLog(s.watched, s.watched, hasRoom, s.disk.exit)
	s.newest = &newestSnapshot{SnapshotStore: snapshotsAfterLog{s.Snapshots, s.AsyncLog}}
	s.Snapshots = s.newest
}

// notedLogs tells disk how its writes ended, as the journal does.
type notedLogs struct {
	raft.LogStore
	disk *disk
}

func (s notedLogs) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s notedLogs) StoreLogs(logs []*raft.Log) error {
	if err := s.disk.usable(); err != nil {
		return err
	}
	for _, l := range logs {
		s.disk.written.Add(uint64(len(l.Data)) + logBytes)
	}
	err := s.LogStore.StoreLogs(logs)
	if errors.Is(err, syscall.EMFILE) { // as when the journal makes its next file
		return s.disk.noteUnused(err)
	}
	return s.disk.noteWrite(err)
}

// Watch calls exit if a write takes longer than bound, until stop is called.
func (s *Store) Watch(bound time.Duration, exit func(why string)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { s.watched.watch(ctx, bound, exit) })
	return func() { cancel(); wg.Wait() }
}

// Written is how many bytes of log the disk has taken, with those that there were when it was opened.
func (s *Store) Written() uint64 { return s.disk.written.Load() }

// Full is why the disk counts as full; nil: it has room.
func (s *Store) Full() error { return s.disk.fullError() }

// OutOfRoom reports whether the disk is full, and the log has also used up its files, but for a few pages.
func (s *Store) OutOfRoom() bool {
	return s.Full() != nil && !s.hasRoom([]*raft.Log{{Type: raft.LogNoop}})
}

// Filled receives a value when the disk has become full.
func (s *Store) Filled() <-chan struct{} { return s.disk.filled }

// Retry tries again to make the log's next file. Full says what came of it.
func (s *Store) Retry() {
	if s.journal != nil {
		s.journal.retry()
	}
}

// Close waits for writes and closes the files.
func (s *Store) Close() error {
	err := s.waitAll()
	if s.bolt == nil {
		return err
	}
	return errors.Join(err, s.journal.close(), s.bolt.Close(), s.dir.close())
}

// openLog opens raft.db, and refuses one that is damaged or another node's.
func openLog(o Options) (bolt *raftboltdb.BoltStore, file *os.File, err error) {
	path := o.Dir.File("raft.db")
	if err := checkPages(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, nil, adviseWipe(err)
	}
	open := func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		file, err = os.OpenFile(name, flag, mode)
		return file, err
	}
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

// logOwner is the key in the stable store that has the id of the node that made
// the log.
var logOwner = []byte("fencepost-id")

// claimLog marks a new log as this node's, and refuses another node's. A node whose log was lost or
// exchanged no longer knows what it voted for and acknowledged. So it may not go on under its
// identity (P9).
func claimLog(store raft.StableStore, o Options) error {
	id := o.Identity
	owner, err := getValue(store, logOwner)
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return adviseWipe(fmt.Errorf("read whose log this is: %w", err))
	}
	switch {
	case string(owner) == id.ID && id.HasLog:
		return nil
	case len(owner) > 0 && string(owner) != id.ID, id.HasLog:
		return fmt.Errorf("%s is not the log that node %q made (it was lost, or exchanged): "+
			"wipe the data directory, and the node joins again as a new member", o.Dir.File("raft.db"), id.ID)
	}
	if err := setValue(store, logOwner, []byte(id.ID)); err != nil {
		return fmt.Errorf("mark the log: %w", err)
	}
	id.HasLog = true
	return o.SaveIdentity(id)
}

// CreateLog makes an empty log for the node with this id. It is in a term that is at least that of the
// snapshot beside it: else a node that has less could win an election.
func CreateLog(path, id string, term uint64) error {
	bolt, err := raftboltdb.New(raftboltdb.Options{
		Path: path, BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return err
	}
	return errors.Join(
		setValue(bolt, logOwner, []byte(id)),
		setValue(bolt, []byte(termKey), binary.BigEndian.AppendUint64(nil, term)),
		bolt.Close(),
	)
}
