package history

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"fencepost/cluster/datadir"
)

// A file has the records of some leases. Only the holder of the store's turn uses it.
type file struct {
	path    string
	through uint64 // it should be complete up to this index
	size    int64
	checked bool // it was whole at this size, so a block can be appended
	lost    bool // records are missing, and it has no marker for them yet
	dirty   bool // it has not been flushed since it was written
}

// read returns the encoded records. If some that were written are not there, a marker stands for them.
func (f *file) read(nowMS int64) (records []byte, err error) {
	data, err := os.ReadFile(f.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	records, through, whole := unpack(data)
	f.size, f.checked = int64(len(data)), whole && through >= f.through
	if f.lost = through < f.through; f.lost {
		records = (&Record{kind: kindLost, Index: f.through, AtMS: nowMS}).append(records)
	}
	return records, nil
}

// write adds records. It rewrites the file if that is damaged, or would have more than share bytes.
// After an error the records may be there or not.
func (f *file) write(records []byte, through uint64, share int64) (rewritten bool, err error) {
	now := time.Now()
	if info, err := os.Stat(f.path); err != nil || info.Size() != f.size {
		f.checked = false
	}
	fits := func() bool { return f.checked && f.size+blockHeader+int64(len(records)) <= share }
	var old []byte
	if !fits() {
		if old, err = f.read(now.UnixMilli()); err != nil {
			return false, err
		}
	}
	through = max(through, f.through)
	if fits() {
		return false, f.append(block(through, records), through)
	}
	var all []Record
	decode(append(old, records...), func(r *Record) { all = append(all, *r) })
	b := block(through, encode(trim(all, int(share*3/4), now)))
	if err := datadir.ReplaceFile(f.path, b); err != nil {
		f.checked = false
		_ = os.Remove(f.path + ".tmp") // the next attempt overwrites it anyway
		return true, err
	}
	f.through, f.size, f.checked, f.lost, f.dirty = through, int64(len(b)), true, false, false
	return true, nil
}

func (f *file) append(b []byte, through uint64) error {
	out, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = out.Write(b)
	if err = errors.Join(err, out.Close()); err != nil {
		f.checked = false
		return err
	}
	f.through, f.size, f.dirty = through, f.size+int64(len(b)), true
	return nil
}

// sync makes the file durable. One that has been removed is found lost when it is read.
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
