package storage

import (
	"errors"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// diskFile is a journal file on a disk.
//
// Every write is flushed at once and seldom read, so the page cache only adds work. Writes therefore use
// direct I/O where the file system offers it. That makes nothing durable: Sync is needed either way.
// Reads use the cache, for its read-ahead. The kernel drops the cached pages that a direct write replaces.
type diskFile struct {
	cached *os.File

	mu      sync.Mutex // guards what follows; held during a write
	writing bool       // it has been written since it was opened, or since StopWriting
	direct  *os.File   // the same file; nil: writes go through the cache
}

func (f *diskFile) ReadAt(b []byte, at int64) (int, error) { return f.cached.ReadAt(b, at) }

// WriteAt writes whole pages, as all records are, directly.
func (f *diskFile) WriteAt(b []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.writing {
		f.writing = true
		f.direct = openDirect(f.cached.Name())
	}
	wholePages := at%journalPage == 0 && len(b)%journalPage == 0
	if f.direct == nil || !wholePages {
		return f.cached.WriteAt(b, at)
	}
	n, err := f.writeDirectly(b, at)
	if !errors.Is(err, syscall.EINVAL) {
		return n, err
	}
	// The file system has accepted the flag, but wants larger blocks, or has no direct I/O after all.
	f.closeDirect()
	return f.cached.WriteAt(b, at)
}

func (f *diskFile) writeDirectly(b []byte, at int64) (written int, err error) {
	buffer := alignedBuffers.Get().(*[]byte)
	defer alignedBuffers.Put(buffer)
	for written < len(b) && err == nil {
		n := copy(*buffer, b[written:])
		n, err = f.direct.WriteAt((*buffer)[:n], at+int64(written))
		written += n
	}
	return written, err
}

// Sync flushes the file's data, whichever way it was written.
func (f *diskFile) Sync() error { return dataSync(f.cached) }

// StopWriting frees the second file descriptor until the next write. A long log has hundreds of files.
func (f *diskFile) StopWriting() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.writing = false
	f.closeDirect()
}

// closeDirect is called with the lock held. Errors of the writes come from the writes, and from Sync.
func (f *diskFile) closeDirect() {
	if f.direct != nil {
		_ = f.direct.Close()
		f.direct = nil
	}
}

func (f *diskFile) Close() error {
	f.StopWriting()
	return f.cached.Close()
}

// directBytes is the most that one direct write takes.
const directBytes = 1 << 20

// alignedBuffers begin at a page's boundary, as direct I/O requires.
var alignedBuffers = sync.Pool{New: func() any {
	memory := make([]byte, directBytes+journalPage)
	address := uintptr(unsafe.Pointer(&memory[0]))
	skip := journalPage - int(address%journalPage)
	aligned := memory[skip : skip+directBytes]
	return &aligned
}}
