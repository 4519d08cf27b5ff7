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

// storedFiles gives read access to the files of a node whose Raft is not running: node.json, raft.db and the journal.
type storedFiles struct {
	dir      string                // the data directory
	identity datadir.Identity      // the contents of node.json; its HasLog says that the node has created a log
	lock     *os.File              // the shared lock; nil if the caller holds the lock, or the directory has no lock file
	bolt     *raftboltdb.BoltStore // raft.db
	journal  *journal
}

// openStoredFiles locks a stopped node's data directory for reading, and opens its files.
func openStoredFiles(dir string) (*storedFiles, error) {
	id, err := datadir.ReadIdentity(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%s is no data directory of a node: it has no node.json", dir)
	}
	if err != nil {
		return nil, err
	}
	f := &storedFiles{dir: dir, identity: id}
	if f.lock, err = lockToRead(dir); err != nil {
		return nil, err
	}
	// An interrupted recovery leaves a mix of old and new files, which must not be read.
	if pending, err := datadir.RecoveryPending(dir); err != nil || pending {
		return nil, errors.Join(fmt.Errorf("a recovery of %s was interrupted: run it again, or start the node, which ends it", dir), err, f.close())
	}
	if err := f.openLog(); err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// lockToRead takes a shared lock on a data directory, which admits other readers, but keeps a node from starting.
// It returns nil, nil if there is no lock file, which means that no node runs in the directory.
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

// openLog opens raft.db, checks that it is this node's, and reads the journal.
func (f *storedFiles) openLog() error {
	path := filepath.Join(f.dir, "raft.db")
	info, err := os.Stat(path)
	missing := errors.Is(err, os.ErrNotExist)
	switch {
	case missing && f.identity.HasLog:
		return fmt.Errorf("%s is missing: the log that node %q made was lost", path, f.identity.ID)
	case missing, err == nil && info.Size() == 0 && !f.identity.HasLog: // the node has never created a log
		return fmt.Errorf("node %q has no log yet: it has not entered a cluster", f.identity.Name)
	case err != nil:
		return fmt.Errorf("open log store: %w", err)
	}
	err = catchPanic(func() (err error) {
		f.bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{ReadOnly: true, Timeout: time.Second}})
		return err
	})
	if errors.Is(err, bbolterrors.ErrTimeout) { // another process holds bbolt's lock of the file
		return inUse(f.dir)
	}
	if err != nil {
		return fmt.Errorf("open log store %s: %w", path, err)
	}
	if err := f.checkNoSettingIsHidden(path); err != nil {
		return err
	}
	owner, err := f.readSetting(logOwnerKey)
	if err != nil {
		return fmt.Errorf("read whose log this is: %w", err)
	}
	// The owner must be this node. A missing owner is allowed only if the node has not yet created its log.
	if string(owner) != f.identity.ID && (f.identity.HasLog || len(owner) > 0) {
		return fmt.Errorf("%s is not the log that node %q made (it was lost, or exchanged)", path, f.identity.ID)
	}
	f.journal, err = readJournal(journalDir{path: f.dir, flag: os.O_RDONLY, getSetting: f.readSetting}, journalFileBytes)
	return err
}

// checkNoSettingIsHidden guards against damage to raft.db that makes a setting, such as the vote, look as if it had
// never been written.
//
// If all settings are present, their checksums protect them, and other damage need not stop a reader. If one is
// absent, checkNoSettingIsHidden verifies the file's structure, and returns an error if that is damaged.
func (f *storedFiles) checkNoSettingIsHidden(path string) error {
	missing := func(key string) bool {
		value, err := f.readSetting([]byte(key))
		return err == nil && value == nil
	}
	if !slices.ContainsFunc(settingKeys(), missing) {
		return nil
	}
	// bbolt keeps two meta pages, which point to the data. errOneMetaPage means that one of them is damaged, and
	// nothing else. That is tolerated, because bbolt then uses the other.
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

// readSetting reads a setting from raft.db. It returns nil, nil if the setting is absent.
func (f *storedFiles) readSetting(key []byte) (b []byte, err error) {
	err = catchPanic(func() (err error) { b, err = getValue(f.bolt, key); return err })
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	return b, err
}

// vote returns the current term, the term of the node's last vote, and the Raft address of the candidate that it
// voted for. Values that were never stored are zero.
func (f *storedFiles) vote() (term, votedIn uint64, votedFor string, err error) {
	for _, setting := range []struct {
		key string
		to  *uint64
	}{{"CurrentTerm", &term}, {"LastVoteTerm", &votedIn}} {
		b, err := f.readSetting([]byte(setting.key))
		if err == nil && b != nil && len(b) != 8 {
			err = fmt.Errorf("%s has %d bytes", setting.key, len(b))
		}
		if err != nil {
			return 0, 0, "", fmt.Errorf("read the term: %w", err)
		}
		if b != nil {
			*setting.to = binary.BigEndian.Uint64(b)
		}
	}
	candidate, err := f.readSetting([]byte("LastVoteCand"))
	votedFor, _, _ = strings.Cut(string(candidate), " ") // the candidate's id may follow its address
	return term, votedIn, votedFor, err
}
