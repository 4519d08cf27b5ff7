// Package noroom explains the errors of a full disk. The operating system reports "no space left on device" both when
// it is out of bytes and when it is out of inodes, which misleads operators.
package noroom

import (
	"errors"
	"io/fs"
	"syscall"
)

// Describe takes the error of a write that failed for lack of space, and returns what is wrong and what to do. state
// completes a sentence that begins with a subject such as "the disk".
func Describe(err error) (state, remedy string) {
	switch {
	case errors.Is(err, syscall.EDQUOT):
		return "has reached a quota of bytes or inodes", "Make room, or raise the quota"
	case refusedNewFile(err):
		return "has no inodes or no space left for a new file", "See 'df -i' and 'df -h', and delete other files, or enlarge it"
	}
	return "is full", "Make room, or enlarge it"
}

// refusedNewFile reports whether creating a file or directory failed with ENOSPC. The disk may be out of bytes or out
// of inodes. The count of free inodes can't tell which: some file systems always report zero, and others make inodes
// out of free space.
func refusedNewFile(err error) bool {
	p, ok := errors.AsType[*fs.PathError](err)
	return ok && (p.Op == "open" || p.Op == "openat" || p.Op == "mkdir") && errors.Is(p, syscall.ENOSPC)
}

// Explain adds a hint about inodes to err if creating a file failed for lack of space, unless err has that hint
// already. It returns other errors unchanged.
func Explain(err error) error {
	if _, explained := errors.AsType[inodeError](err); explained || !refusedNewFile(err) {
		return err
	}
	return inodeError{err}
}

type inodeError struct{ error }

func (e inodeError) Error() string {
	return e.error.Error() + " (the disk may have no inodes left: see 'df -i')"
}

func (e inodeError) Unwrap() error { return e.error }
