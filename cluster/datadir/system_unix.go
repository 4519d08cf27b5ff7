//go:build unix

package datadir

import (
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// NoFollow is the flag for os.OpenFile that refuses a symbolic link.
const NoFollow = unix.O_NOFOLLOW

// Lock locks a file until it is closed.
func Lock(f *os.File, mode LockMode) error {
	how := [...]int{TryShared: unix.LOCK_SH | unix.LOCK_NB, TryExclusive: unix.LOCK_EX | unix.LOCK_NB, Exclusive: unix.LOCK_EX}
	return unix.Flock(int(f.Fd()), how[mode])
}

// StatOf extracts the Unix attributes from a result of os.Stat.
func StatOf(info fs.FileInfo) Stat {
	s := info.Sys().(*syscall.Stat_t)
	return Stat{int(s.Uid), int(s.Gid), uint64(s.Dev), uint64(s.Nlink)}
}

// MaxOpenFiles returns how many files this process may have open. known is false if the limit can't be read.
func MaxOpenFiles() (n uint64, known bool) {
	var files unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files)
	return uint64(files.Cur), err == nil
}
