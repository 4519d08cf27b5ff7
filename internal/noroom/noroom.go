// Package noroom says what a disk lacks. The system has the same words, "no space left on device", for bytes and for inodes.
package noroom

import (
	"errors"
	"io/fs"
	"syscall"
)

// Describe returns what is wrong with a disk that has refused a write for lack of room, and what to do.
// The state follows a subject such as "the disk".
func Describe(err error) (state, remedy string) {
	switch {
	case errors.Is(err, syscall.EDQUOT):
		return "has reached a quota of bytes or inodes", "Make room, or raise the quota"
	case refusedNewFile(err):
		return "has no inodes or no space left for a new file", "See 'df -i' and 'df -h', and delete other files, or enlarge it"
	}
	return "is full", "Make room, or enlarge it"
}

// refusedNewFile reports whether a disk had no room to create a file or directory. The count of free inodes
// can't tell why: some file systems have none, and others make inodes out of free space.
func refusedNewFile(err error) bool {
	p, ok := errors.AsType[*fs.PathError](err)
	return ok && (p.Op == "open" || p.Op == "openat" || p.Op == "mkdir") && errors.Is(p, syscall.ENOSPC)
}

// Explain adds to an error that inodes may be lacking, if that is so, and only once. It returns other errors as they are.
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
