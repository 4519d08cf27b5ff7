package storage

import (
	"encoding/binary"
	"fmt"
	"runtime/debug"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// checksumStore is the raft.StableStore that keeps the term, the vote and the other settings in raft.db. It wraps
// raft-boltdb, and adds three things: a checksum for each value, since bbolt has none; an error where bbolt would
// panic at a damaged page; and the handling of full and failed disks. It is safe for concurrent use.
type checksumStore struct {
	bolt raft.StableStore
	disk *disk // is told of write errors; it notes a full disk, and exits the process on any other failure
}

// catchPanic calls do, and turns a panic or a memory fault in it into an error. bbolt causes both: it trusts the
// contents of its pages, and reads beyond the end of a memory-mapped file that was truncated.
func catchPanic(do func() error) (err error) {
	// Make a memory fault panic instead of crashing the process, and restore the previous setting on return.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("raft.db is damaged: %v", p)
		}
	}()
	return do()
}

// termKey is the key under which Raft stores the current term.
const termKey = "CurrentTerm"

// Set stores a value with its checksum. If the disk is full, Set returns the error. On any other failure, the process
// exits. For the term, the process exits on a full disk too, because Raft would panic.
func (s *checksumStore) Set(key, value []byte) error {
	err := s.disk.fatalError()
	if err == nil {
		if err = catchPanic(func() error { return setValue(s.bolt, key, value) }); err == nil {
			// Leave the disk marked as full, if it is: this small write may succeed where an append would not.
			return nil
		}
		err = s.disk.noteWrite(err) // marks the disk as full, or exits the process
	}
	if string(key) == termKey {
		s.disk.failAndExit("the term cannot be written", err)
	}
	return err
}

// Get returns a value. If the value exists but can't be read, the process exits: Raft can't continue without its
// vote.
func (s *checksumStore) Get(key []byte) (value []byte, err error) {
	err = catchPanic(func() (err error) { value, err = getValue(s.bolt, key); return err })
	// A missing key is the only harmless error. Like Raft, recognize it by its text.
	if err != nil && err.Error() != raftboltdb.ErrKeyNotFound.Error() {
		s.disk.failAndExit("the log cannot be read", fmt.Errorf("%s: %w", key, err))
	}
	return value, err
}

func (s *checksumStore) SetUint64(key []byte, n uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, n))
}

func (s *checksumStore) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		err := fmt.Errorf("%s has %d bytes", key, len(b))
		s.disk.failAndExit("the log cannot be read", err)
		return 0, err
	}
	return binary.BigEndian.Uint64(b), nil
}

// checksumBytes is the length of a checksum in raft.db.
const checksumBytes = 4

// setValue stores a value, prefixed with a checksum of the key and the value.
func setValue(store raft.StableStore, key, value []byte) error {
	b := binary.LittleEndian.AppendUint32(nil, checksum(key, value)) // a CRC-32C
	return store.Set(key, append(b, value...))
}

// getValue reads a value that setValue stored.
func getValue(store raft.StableStore, key []byte) ([]byte, error) {
	b, err := store.Get(key)
	if err != nil {
		return nil, err
	}
	if len(b) < checksumBytes || binary.LittleEndian.Uint32(b) != checksum(key, b[checksumBytes:]) {
		return nil, fmt.Errorf("raft.db is damaged: %s differs from its checksum", key)
	}
	return b[checksumBytes:], nil
}
