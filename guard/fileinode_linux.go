package guard

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// A path's watermark and lock are normally files beside it (NAME.fence and NAME.lock). Those are not found if the same
// directory is reached through another mount, or the same file through another hard link. So on Linux, the inode has a
// watermark (in an extended attribute) and a lock, too.

// Package syscall lacks these. They are the same on all architectures that Go supports.
const (
	ofdGetLock = 36       // F_OFD_GETLK: ask which lock of another open file would conflict
	ofdSetLock = 37       // F_OFD_SETLK: lock or unlock on behalf of this open file, without waiting
	openPath   = 0x200000 // O_PATH: open only to identify the file
)

// inodeWatermark returns the token in the file's extended attribute, or the zero Token if there is none or it can't be
// read.
func inodeWatermark(path string) Token {
	var text [4096]byte
	n, err := syscall.Getxattr(path, inodeAttribute, text[:])
	var accepted Token
	if err != nil || json.Unmarshal(text[:n], &accepted) != nil {
		return Token{}
	}
	return accepted
}

// setInodeWatermark stores t in the file's extended attribute. If the file, its file system or our permissions do
// not allow that, it returns false and no error. Only an I/O error is reported.
func setInodeWatermark(path string, t Token) (stored bool, err error) {
	text, err := json.Marshal(t)
	if err != nil {
		return false, err
	}
	switch err := syscall.Setxattr(path, inodeAttribute, text, 0); err {
	case nil:
		return true, nil
	case syscall.EIO:
		return false, &fs.PathError{Op: "setxattr", Path: path, Err: err}
	}
	return false, nil
}

// tryLockInode locks a directory or a file itself, or returns errBusy. It returns nil, nil if the inode can't be
// locked at all.
//
// It avoids flock, which the holder's own code may use on the same directory. Instead it locks one byte far beyond
// the end of the file, with fcntl. A directory allows only read locks, which don't exclude each other. So it takes a
// read lock, and then checks whether anybody else has one. Of two competing callers, at least one sees the other.
func tryLockInode(path string) (*fileLock, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) {
		return nil, nil
	}
	if err != nil {
		return nil, restartIfGone(err)
	}
	lock := newFileLock(f, func(f *os.File) { lockByte(f, ofdSetLock, syscall.F_UNLCK) })
	// Take the read lock, and then ask what would block a write lock. The answer F_UNLCK means that nobody else has a
	// lock.
	var conflict int16
	if _, err = lockByte(f, ofdSetLock, syscall.F_RDLCK); err == nil {
		conflict, err = lockByte(f, ofdGetLock, syscall.F_WRLCK)
	}
	if err == nil && conflict == syscall.F_UNLCK {
		return lock, nil
	}
	lock.release()
	if err == nil || errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) {
		return nil, errBusy
	}
	return nil, nil // the kernel or the file system has no such locks
}

// lockByte calls fcntl for the one byte that serves as the lock, and returns the type of lock that fcntl reports.
func lockByte(f *os.File, command int, kind int16) (int16, error) {
	lock := syscall.Flock_t{Type: kind, Start: math.MaxInt64 - 1, Len: 1}
	err := syscall.FcntlFlock(f.Fd(), command, &lock)
	return lock.Type, err
}

// isMountPoint reports whether name is a mount point. It recognizes bind mounts only if /proc is available.
func isMountPoint(name string, info fs.FileInfo) bool {
	own, parent := mountID(name), mountID(filepath.Dir(name))
	if own == "" || parent == "" {
		return onAnotherDevice(name, info)
	}
	return own != parent
}

// mountID returns the id of the mount that contains path, or "" if it can't be read. See proc_pid_fdinfo(5).
func mountID(path string) string {
	fd, err := syscall.Open(path, openPath|syscall.O_NOFOLLOW|syscall.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer syscall.Close(fd)
	text, _ := os.ReadFile(fmt.Sprint("/proc/self/fdinfo/", fd))
	_, rest, _ := strings.Cut(string(text), "mnt_id:")
	id, _, _ := strings.Cut(rest, "\n")
	return id
}
