package backup

import (
	"cmp"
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
	spoolPattern = "restore-*.spool"
	spoolStep    = 8 << 20 // bytes that are written before they are flushed
	// spoolReserve is what an upload leaves free on the disk, in bytes.
	spoolReserve = 128 << 20
)

// ErrDiskFull: an upload would have taken the room that the log needs.
var ErrDiskFull = errors.New("the data directory's disk is almost full")

// TooLargeError says that a backup is larger than what this node's data quota
// leaves room for.
type TooLargeError struct {
	Limit     int64
	DataBytes uint64 // what its header says that it needs of the quota; 0: unknown
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("the backup is larger than %d bytes", e.Limit)
}

// Spool is an uploaded backup on this node's disk, which has been verified whole.
type Spool struct {
	Backup      *fsm.Backup
	MemoryBytes uint64   // an estimate of what its keys take in a node; 0 unless Kept
	file        *os.File // nil: see VerifyOnly
}

// VerifyOnly reads an upload to its end and keeps nothing of it.
func VerifyOnly(upload io.Reader) (*Spool, error) {
	b, err := fsm.ReadBackup(upload, nil)
	if err != nil {
		return nil, err
	}
	return &Spool{Backup: b}, nil
}

// Kept says that the keys can be read again.
func (s *Spool) Kept() bool { return s.file != nil }

// FreeSpace is how many bytes an ordinary process may still write to the file system of a
// directory; false: not known.
type FreeSpace func(dir string) (bytes uint64, known bool)

// DiskNeeded is the free space that a node needs to restore a backup of this size: for the log, for
// the upload or the next snapshot, and a reserve.
func DiskNeeded(backupBytes uint64) uint64 {
	return backupBytes + max(backupBytes, spoolStep) + spoolReserve
}

// NewSpool writes an upload of at most limit bytes to a directory, and verifies it to the last
// byte. A nil free asks the file system. Errors are a *TooLargeError or ErrDiskFull, or wrap
// fsm.ErrBadSnapshot, which is the backup's own fault, or what reading or writing has met.
func NewSpool(dir string, limit int64, upload io.Reader, free FreeSpace) (*Spool, error) {
	if free == nil {
		free = DiskFree
	}
	f, err := os.CreateTemp(dir, spoolPattern)
	if err != nil {
		return nil, fmt.Errorf("spool the backup: %w", noroom.Explain(err))
	}
	s := &Spool{file: f}
	room := func(bytes int64) bool {
		n, known := free(filepath.Dir(f.Name()))
		return !known || n >= spoolReserve+uint64(bytes)
	}
	if err := s.fill(upload, limit, room); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	measure := func(k *fsmpb.KeyRecord) error {
		s.MemoryBytes += fsm.KeyMemoryBytes(k)
		return nil
	}
	if s.Backup, err = s.read(measure); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	// Its entries go into the log, and with the spool gone, into a snapshot.
	if size, err := f.Seek(0, io.SeekEnd); err != nil || !room(max(size, spoolStep)) {
		return nil, errors.Join(cmp.Or(err, ErrDiskFull), s.Close())
	}
	return s, nil
}

// fill goes to the disk step by step: a whole backup that is written back at once
// would hold up the log beside it, and a log that has no room left ends the node.
func (s *Spool) fill(upload io.Reader, limit int64, room func(bytes int64) bool) error {
	for size := int64(0); ; {
		if !room(spoolStep) {
			return ErrDiskFull
		}
		n, err := io.CopyN(s.file, upload, spoolStep)
		if size += n; size > limit {
			header, _ := fsm.PeekBackup(io.NewSectionReader(s.file, 0, size)) // nil: it is no backup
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

func (s *Spool) read(see func(*fsmpb.KeyRecord) error) (*fsm.Backup, error) {
	if _, err := s.file.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("read the spooled backup: %w", err)
	}
	return fsm.ReadBackup(s.file, see)
}

// Each reads the keys again, in ascending order; see may keep them.
func (s *Spool) Each(see func(*fsmpb.KeyRecord) error) error {
	_, err := s.read(see)
	return err
}

// Close removes the spool. It is called once.
func (s *Spool) Close() error {
	if s.file == nil {
		return nil
	}
	return errors.Join(s.file.Close(), os.Remove(s.file.Name()))
}

// ClearSpools removes what a process that ended in the middle of an upload left in a directory.
func ClearSpools(dir string) (err error) {
	left, _ := filepath.Glob(filepath.Join(dir, spoolPattern)) // an error is of the pattern
	for _, path := range left {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}
