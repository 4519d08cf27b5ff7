package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// maxLinks is the longest chain of symbolic links that is followed, as in Linux.
const maxLinks = 40

// RegularFile follows symbolic links to a regular file, which need not exist yet.
// It refuses directories, pipes and devices.
func RegularFile(path string) (string, error) {
	// Stat also lets the kernel refuse links that it protects (fs.protected_symlinks).
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file, so it can't be replaced: name a file", path)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	for range maxLinks {
		dir, name := filepath.Split(path)
		dir, err := filepath.EvalSymlinks(dir + ".")
		if err != nil {
			return "", fmt.Errorf("find the directory of %s: %w", path, err)
		}
		path = filepath.Join(dir, name)
		target, err := os.Readlink(path)
		if err != nil { // not a link
			return path, nil
		}
		path = target
		if !filepath.IsAbs(target) {
			path = dir + "/" + target // Join would cancel a ".." against a link
		}
	}
	return "", fmt.Errorf("%s: %w", path, syscall.ELOOP)
}

// A Replacement is a temporary file with mode 0600 that atomically replaces a file
// named by an operator. Symbolic links to that file stay.
type Replacement struct {
	*os.File
	target string
}

// NewReplacement starts replacing or creating path. The caller defers Discard.
func NewReplacement(path string) (*Replacement, error) {
	target, err := RegularFile(path)
	if err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(filepath.Dir(target), filepath.Base(target)+".*.partial")
	if err != nil {
		return nil, err
	}
	return &Replacement{f, target}, nil
}

// KeepAccess copies the access rights of the file being replaced, if there is one.
func (r *Replacement) KeepAccess() error { return CopyAccess(r.File, r.target) }

// Commit puts the file in place, durably.
func (r *Replacement) Commit() error {
	if err := errors.Join(r.Sync(), r.Close()); err != nil {
		return err
	}
	if err := os.Rename(r.Name(), r.target); err != nil {
		return err
	}
	if err := SyncPath(filepath.Dir(r.target)); !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EINVAL) {
		return err
	}
	return nil // a write-only directory, or a file system that can't sync directories
}

// Discard removes the temporary file. After Commit it does nothing.
func (r *Replacement) Discard() {
	r.Close()
	os.Remove(r.Name())
}

// CopyAccess gives f the owner, group, mode and (on Linux) ACL of the file at from, if that exists.
func CopyAccess(f *os.File, from string) error {
	info, err := os.Stat(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	old := StatOf(info)
	if err := f.Chown(old.UID, old.GID); err != nil {
		// An owner may be outside the file's group. That is harmless if the group has no rights.
		if old.UID != os.Geteuid() || info.Mode().Perm()&0o077 != 0 {
			return fmt.Errorf("can't keep owner %d and group %d of %s: %w", old.UID, old.GID, from, errors.Unwrap(err))
		}
	}
	if err := copyACL(f, from); err != nil {
		return fmt.Errorf("can't keep the ACL of %s: %w", from, err)
	}
	return f.Chmod(info.Mode())
}
