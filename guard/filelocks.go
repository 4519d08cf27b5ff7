//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
)

// A fileLock is a reference to a locked file. Several accesses can share one lock: while a process has a Hold, its
// WriteFile and ReadFile calls with the same token borrow the Hold's locks, instead of waiting for them. The file is
// unlocked when the last reference is released.
type fileLock struct {
	file       *os.File
	unlock     func(*os.File)
	references *atomic.Int32 // shared by all references
	borrowed   bool          // this reference was borrowed from a Hold
}

func newFileLock(file *os.File, unlock func(*os.File)) *fileLock {
	lock := &fileLock{file: file, unlock: unlock, references: new(atomic.Int32)}
	lock.references.Store(1)
	return lock
}

func (l *fileLock) isBorrowed() bool { return l.borrowed }

func (l *fileLock) release() {
	if l.references.Add(-1) == 0 {
		l.unlock(l.file) // closing is not enough while a child process, between fork and exec, shares the file
		l.file.Close()
	}
}

// processHolds has the locks of this process's Holds. It is a package variable because the kernel does not report who
// has a lock, and WriteFile has no parameter for an enclosing Hold.
var processHolds = holdTable{locks: make(map[holdKey]*fileLock)}

// A holdTable lends the locks of this process's Holds to calls with the same token.
type holdTable struct {
	mu    sync.Mutex // guards locks
	locks map[holdKey]*fileLock
}

// A holdKey identifies a locked file by its inode, so that every path finds it.
type holdKey struct {
	device, inode uint64
	token         Token
}

func keyOf(info fs.FileInfo, t Token) holdKey {
	stat := statOf(info)
	return holdKey{uint64(stat.Dev), uint64(stat.Ino), t}
}

// add lends an access's locks until remove is called. It skips those that the access has itself borrowed.
func (h *holdTable) add(a *access) (remove func()) {
	own := make(map[holdKey]*fileLock)
	for _, lock := range a.allLocks() {
		if info, err := lock.file.Stat(); err == nil && !lock.borrowed {
			own[keyOf(info, a.token)] = lock
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.Copy(h.locks, own)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		for key := range own {
			delete(h.locks, key)
		}
	}
}

// borrow returns a new reference to the lock that a Hold with token t has on path, or nil if there is none.
func (h *holdTable) borrow(path string, t Token) *fileLock {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	held := h.locks[keyOf(info, t)]
	if held == nil {
		return nil
	}
	held.references.Add(1)
	lock := *held
	lock.borrowed = true
	return &lock
}

// tryLock opens or creates a lock file and locks it, or returns errBusy. how is syscall.LOCK_SH or LOCK_EX.
func tryLock(path string, how int) (*os.File, error) {
	f, err := os.Open(path) // read-only, because another user's lock file may not be writable
	if errors.Is(err, fs.ErrNotExist) {
		f, err = createLock(path)
	}
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
	if err == nil && isStillAt(f, path) {
		return f, nil
	}
	f.Close()
	if err != nil && !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return nil, errBusy
}

func unlockFile(f *os.File) { syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }

// createLock creates a lock file, unless another process does so first, and opens it. It sets the mode under a
// temporary name and then links the file into place, so that other users never find a lock file that they can't
// open.
func createLock(path string) (*os.File, error) {
	dir := filepath.Dir(path)
	temp, err := os.OpenFile(filepath.Join(dir, ".lock"+rand.Text()), os.O_CREATE|os.O_EXCL|os.O_RDONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	defer os.Remove(temp.Name())
	defer temp.Close()
	makeLockReadable(temp, dir)
	// Open the file that is now at path, whether this process or another has linked it there.
	if err := os.Link(temp.Name(), path); err == nil || errors.Is(err, fs.ErrExist) {
		if f, err := os.Open(path); !errors.Is(err, fs.ErrNotExist) {
			return f, err
		}
	}
	return os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o644) // the file system has no hard links
}

// makeLockReadable makes a new lock file readable by all users who can write dir, whatever the umask. If one of them
// may be outside the lock file's group, it makes the file readable by everybody. It does nothing on a file system
// without permissions.
func makeLockReadable(lock *os.File, dir string) {
	parent, errParent := os.Stat(dir)
	info, err := lock.Stat()
	if errParent != nil || err != nil {
		return
	}
	// The lock file's owner can always read it.
	mode := info.Mode().Perm() | 0o400
	dirOwner, lockOwner := statOf(parent), statOf(info)
	groupWrites := parent.Mode()&0o020 != 0
	switch {
	// Everybody may read the lock file if everybody can write dir, if a group other than the lock file's can, or if dir
	// belongs to another user who is not root.
	case parent.Mode()&0o002 != 0,
		groupWrites && dirOwner.Gid != lockOwner.Gid,
		dirOwner.Uid != 0 && dirOwner.Uid != lockOwner.Uid:
		mode |= 0o044
	case groupWrites: // the lock file's own group can write dir, so that group may read
		mode |= 0o040
	}
	lock.Chmod(mode)
}

// isStillAt reports whether path still names the open file f. A lock file may be removed or replaced between opening
// and locking it, and a lock on the old file excludes nobody.
func isStillAt(f *os.File, path string) bool {
	own, err := f.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(path)
	return err == nil && os.SameFile(own, there)
}
