package backup

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/internal/noroom"
)

const (
	spoolPattern = "restore-*.spool" // the names of the temporary files, for os.CreateTemp and filepath.Glob
	spoolStep    = 8 << 20           // how many bytes are written between two flushes
	// spoolReserve is how many bytes an upload must leave free on the disk.
	spoolReserve = 128 << 20
)

// ErrDiskFull means that an upload was refused because it would use up disk space that the Raft log needs.
var ErrDiskFull = errors.New("the data directory's disk is almost full")

// TooLargeError means that an uploaded backup is larger than this node's data quota allows.
type TooLargeError struct {
	Limit     int64  // the largest accepted upload, in bytes
	DataBytes uint64 // how much of the quota the backup needs, according to its header; 0 if unknown
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("the backup is larger than %d bytes", e.Limit)
}

// Spool is an uploaded backup that has been verified completely, and is kept in a temporary file until it is
// restored.
type Spool struct {
	Backup      *fsm.Backup // the backup's description, without its keys
	MemoryBytes uint64      // an estimate of the keys' size in a node's memory; 0 if the Spool is from VerifyOnly
	file        *os.File    // nil if the Spool is from VerifyOnly
}

// VerifyOnly verifies an upload without storing it, so the result has no keys to read. It is used when a client
// retries a restore whose outcome the cluster remembers. That retry needs no keys, and must be answered even if the
// disk is full by now.
func VerifyOnly(upload io.Reader) (*Spool, error) {
	b, err := fsm.ReadBackup(upload, nil) // nil: no callback for the keys
	if err != nil {
		return nil, err
	}
	return &Spool{Backup: b}, nil
}

// Kept reports whether the upload was stored, so that Each can read its keys.
func (s *Spool) Kept() bool { return s.file != nil }

// FreeSpace is the type of DiskFree, which tests can replace.
type FreeSpace func(dir string) (bytes uint64, known bool)

// DiskNeeded returns the free disk space that a node needs to restore a backup of this size. That is the sum of:
//   - one copy in the Raft log;
//   - one copy, of at least spoolStep bytes, for the spool, whose space the next Raft snapshot reuses;
//   - the reserve.
func DiskNeeded(backupBytes uint64) uint64 {
	return backupBytes + max(backupBytes, spoolStep) + spoolReserve
}

// NewSpool writes an upload of at most limit bytes to a temporary file in dir, and verifies all of it. free
// reports the free disk space; nil means DiskFree. The caller must Close the spool.
//
// The error is a *TooLargeError or ErrDiskFull, or wraps fsm.ErrBadSnapshot if the backup is invalid. Any other
// error is from reading the upload or writing the file.
func NewSpool(dir string, limit int64, upload io.Reader, free FreeSpace) (*Spool, error) {
	if free == nil {
		free = DiskFree
	}
	f, err := os.CreateTemp(dir, spoolPattern)
	if err != nil {
		return nil, fmt.Errorf("spool the backup: %w", noroom.Explain(err))
	}
	s := &Spool{file: f}
	// hasRoom reports whether this many more bytes would leave the reserve free. If the free space is unknown, it
	// assumes so.
	hasRoom := func(bytes int64) bool {
		n, known := free(filepath.Dir(f.Name()))
		return !known || n >= spoolReserve+uint64(bytes)
	}
	if err := s.fill(upload, limit, hasRoom); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	measure := func(k *fsmpb.KeyRecord) error {
		s.MemoryBytes += fsm.KeyMemoryBytes(k)
		return nil
	}
	if s.Backup, err = s.read(measure); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	// Refuse the upload unless the disk has space for a second copy, which the restore writes to the Raft log. The
	// next Raft snapshot needs no extra space, because the spool is removed by then.
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	if !hasRoom(max(size, spoolStep)) {
		return nil, errors.Join(ErrDiskFull, s.Close())
	}
	return s, nil
}

// fill copies the upload to the file in steps of spoolStep. It flushes after each step, because one flush of the
// whole backup would delay writes to the Raft log on the same disk. It checks the free space before each step,
// because a log that runs out of space can stop the node.
func (s *Spool) fill(upload io.Reader, limit int64, hasRoom func(bytes int64) bool) error {
	for size := int64(0); ; {
		if !hasRoom(spoolStep) {
			return ErrDiskFull
		}
		n, err := io.CopyN(s.file, upload, spoolStep)
		size += n
		if size > limit {
			// Read the backup's header, so that the error can say how much quota the backup needs. If the upload is
			// not a backup, header is nil, and GetDataBytes returns 0.
			header, _ := fsm.PeekBackup(io.NewSectionReader(s.file, 0, size))
			return &TooLargeError{limit, header.GetDataBytes()}
		}
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = s.file.Sync()
		}
		if err != nil {
			return fmt.Errorf("spool the backup: %w", err)
		}
	}
}

// read verifies the file from its start, and calls visit for each key.
func (s *Spool) read(visit func(*fsmpb.KeyRecord) error) (*fsm.Backup, error) {
	if _, err := s.file.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("read the spooled backup: %w", err)
	}
	return fsm.ReadBackup(s.file, visit)
}

// Each calls visit for each key of the backup, in ascending order. visit may retain the key records.
func (s *Spool) Each(visit func(*fsmpb.KeyRecord) error) error {
	_, err := s.read(visit)
	return err
}

// Close removes the temporary file. Call it only once.
func (s *Spool) Close() error {
	if s.file == nil {
		return nil
	}
	return errors.Join(s.file.Close(), os.Remove(s.file.Name()))
}

// ClearSpools removes the spool files that an earlier process left in dir, for example by crashing during an
// upload.
func ClearSpools(dir string) (err error) {
	leftovers, _ := filepath.Glob(filepath.Join(dir, spoolPattern)) // Glob fails only for an invalid pattern
	for _, path := range leftovers {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}
