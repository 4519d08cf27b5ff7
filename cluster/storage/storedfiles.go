package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/filelock"
)

// storedFiles are the files of a stopped node, open for reading only.
type storedFiles struct {
	dir     string
	id      datadir.Identity
	lock    *os.File // nil: the directory has none, so no node runs in it
	bolt    *raftboltdb.BoltStore
	journal *journal
}

func openStoredFiles(dir string) (*storedFiles, error) {
	id, err := datadir.ReadIdentity(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%s is no data directory of a node: it has no node.json", dir)
	}
	if err != nil {
		return nil, err
	}
	f := &storedFiles{dir: dir, id: id}
	if f.lock, err = lockToRead(dir); err != nil {
		return nil, err
	}
	if pending, err := datadir.RecoveryPending(dir); err != nil || pending {
		return nil, errors.Join(fmt.Errorf("a recovery of %s was interrupted: run it again, or start the node, which ends it", dir), err, f.close())
	}
	if err := f.openLog(); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// lockToRead lets others read, but no node start.
func lockToRead(dir string) (*os.File, error) {
	lock, err := os.Open(filepath.Join(dir, "lock"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open the lock of the data directory: %w", err)
	}
	if err := datadir.Lock(lock, datadir.TryShared); err != nil {
		lock.Close()
		return nil, inUse(dir)
	}
	return lock, nil
}

func inUse(dir string) error {
	return fmt.Errorf("data directory %s is in use: stop the node first", dir)
}

// openLog opens raft.db, checks that it is this node's (see claimLog), and reads the journal.
func (f *storedFiles) openLog() error {
	path := filepath.Join(f.dir, "raft.db")
	info, err := os.Stat(path)
	missing := errors.Is(err, os.ErrNotExist)
	switch {
	case missing && f.id.HasLog:
		return fmt.Errorf("%s is missing: the log that node %q made was lost", path, f.id.ID)
	case missing, err == nil && info.Size() == 0 && !f.id.HasLog:
		return fmt.Errorf("node %q has no log yet: it has not entered a cluster", f.id.Name)
	case err != nil:
		return fmt.Errorf("open log store: %w", err)
	}
	err = catchPanic(func() (err error) {
		f.bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{ReadOnly: true, Timeout: time.Second}})
		return err
	})
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return inUse(f.dir)
	}
	if err != nil {
		return fmt.Errorf("open log store %s: %w", path, err)
	}
	if err := f.checkNoSettingIsHidden(path); err != nil {
		return err
	}
	owner, err := f.value(logOwner)
	if err != nil {
		return fmt.Errorf("read whose log this is: %w", err)
	}
	if string(owner) != f.id.ID && (f.id.HasLog || len(owner) > 0) {
		return fmt.Errorf("%s is not the log that node %q made (it was lost, or exchanged)", path, f.id.ID)
	}
	f.journal, err = readJournal(journalDir{path: f.dir, flag: os.O_RDONLY, get: f.value}, journalBytes)
	return err
}

// checkNoSettingIsHidden finds out whether a missing setting was never written, or is hidden by damage.
// Settings that are there have checksums, so other damage to the pages need not stop a reader.
func (f *storedFiles) checkNoSettingIsHidden(path string) error {
	missing := func(key string) bool {
		value, err := f.value([]byte(key))
		return err == nil && value == nil
	}
	if !slices.ContainsFunc(settings(), missing) {
		return nil
	}
	if err := checkPages(path); !errors.Is(err, errOneMetaPage) {
		return err
	}
	return nil
}

func (f *storedFiles) close() error {
	var errs []error
	if f.journal != nil {
		errs = append(errs, f.journal.close())
	}
	if f.bolt != nil {
		errs = append(errs, f.bolt.Close())
	}
	if f.lock != nil {
		errs = append(errs, filelock.Close(f.lock))
	}
	return errors.Join(errs...)
}

// value is nil if there is none.
func (f *storedFiles) value(key []byte) (b []byte, err error) {
	err = catchPanic(func() (err error) { b, err = getValue(f.bolt, key); return err })
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	return b, err
}

// vote reads the term, and whom the node has voted for last.
func (f *storedFiles) vote() (term, votedIn uint64, votedFor string, err error) {
	for _, n := range []struct {
		key string
		to  *uint64
	}{{"CurrentTerm", &term}, {"LastVoteTerm", &votedIn}} {
		b, err := f.value([]byte(n.key))
		if err == nil && b != nil && len(b) != 8 {
			err = fmt.Errorf("%s has %d bytes", n.key, len(b))
		}
		if err != nil {
			return 0, 0, "", fmt.Errorf("read the term: %w", err)
		}
		if b != nil {
			*n.to = binary.BigEndian.Uint64(b)
		}
	}
	candidate, err := f.value([]byte("LastVoteCand"))
	votedFor, _, _ = strings.Cut(string(candidate), " ") // its id may follow the address
	return term, votedIn, votedFor, err
}
