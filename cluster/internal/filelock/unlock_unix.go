//go:build unix

package filelock

import (
	"os"

	"golang.org/x/sys/unix"
)

// unlock ignores errors: closing the file releases the lock, too.
func unlock(f *os.File) { _ = unix.Flock(int(f.Fd()), unix.LOCK_UN) }
