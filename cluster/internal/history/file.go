package history

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"fencepost/cluster/datadir"
)

// A file is one of the history's files on disk, with the records of some leases. It is a sequence of blocks. Each block
// has a header with a checksum and a log index, followed by encoded records. The index says that, with this block, the
// file has all of its records up to that entry. The function block builds one block, and unpack reads a whole file.
//
// Only the goroutine that holds Store.filesLock may use a file.
type file struct {
	path            string
	through         uint64 // the file should have all of its records up to this log index
	size            int64  // its size in bytes when it was last read or written
	knownIntact     bool   // it was intact at that size, so a block can be appended
	needsLostMarker bool   // records are missing, and the file has no marker for them yet
	dirty           bool   // it has not been flushed since it was written
}

// read returns the file's encoded records. If the file's blocks don't reach the log index f.through, it was damaged or
// deleted. read then adds a marker for the lost records (kindLost), with the time nowMS.
func (f *file) read(nowMS int64) (records []byte, err error) {
	data, err := os.ReadFile(f.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	records, through, intact := unpack(data)
	f.size = int64(len(data))
	f.knownIntact = intact && through >= f.through
	f.needsLostMarker = through < f.through
	if f.needsLostMarker {
		records = (&Record{kind: kindLost, Index: f.through, AtMS: nowMS}).append(records)
	}
	return records, nil
}

// write adds encoded records, which make the file complete up to the index through. fileBudget is the file's part of
// the disk budget, in bytes. Normally write appends a block. If the file is damaged, or would outgrow fileBudget, write
// rewrites it, and drops as many records as it takes to fit into three quarters of fileBudget. After an error, the new
// records may or may not be in the file.
func (f *file) write(records []byte, through uint64, fileBudget int64) (rewritten bool, err error) {
	now := time.Now()
	if info, err := os.Stat(f.path); err != nil || info.Size() != f.size { // the file is missing, or was changed from outside
		f.knownIntact = false
	}
	canAppend := func() bool { return f.knownIntact && f.size+blockHeader+int64(len(records)) <= fileBudget }
	var old []byte
	if !canAppend() {
		if old, err = f.read(now.UnixMilli()); err != nil { // this checks the file, so the records may fit after all
			return false, err
		}
	}
	through = max(through, f.through)
	if canAppend() {
		return false, f.append(block(through, records), through)
	}
	var all []Record
	decode(append(old, records...), func(r *Record) { all = append(all, *r) })
	b := block(through, encode(trim(all, int(fileBudget*3/4), now)))
	if err := datadir.ReplaceFile(f.path, b); err != nil {
		f.knownIntact = false
		_ = os.Remove(f.path + ".tmp") // ReplaceFile's temporary file; if it stays, the next attempt overwrites it
		return true, err
	}
	f.through = through
	f.size = int64(len(b))
	f.knownIntact = true
	f.needsLostMarker = false
	f.dirty = false
	return true, nil
}

// append adds an encoded block to the end of the file, without flushing it.
func (f *file) append(b []byte, through uint64) error {
	out, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = out.Write(b)
	if err = errors.Join(err, out.Close()); err != nil {
		f.knownIntact = false
		return err
	}
	f.through = through
	f.size += int64(len(b))
	f.dirty = true
	return nil
}

// sync makes the file durable. A deleted file is no error here: read detects the loss later.
func (f *file) sync() error {
	if !f.dirty {
		return nil
	}
	if err := datadir.SyncPath(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f.dirty = false
	return nil
}
