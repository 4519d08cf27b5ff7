//go:build darwin || dragonfly || freebsd || netbsd || openbsd

package guard

import "io/fs"

// On Linux, a file's inode has a watermark (in an extended attribute) and a lock, which also protect the file under
// other hard links and mounts. On the systems of this file, package syscall has no extended attributes. So these stubs
// report that there is no watermark, that none was stored, and that no lock was taken.

func inodeWatermark(string) Token { return Token{} }

func setInodeWatermark(string, Token) (stored bool, err error) { return false, nil }

func tryLockInode(string) (*fileLock, error) { return nil, nil }

// isMountPoint reports whether name is a directory on another device than its parent. That misses bind mounts within
// one file system.
func isMountPoint(name string, info fs.FileInfo) bool { return onAnotherDevice(name, info) }
