package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// maxLinks is the longest chain of symbolic links that RegularFile follows. Linux has the same limit.
const maxLinks = 40

// RegularFile resolves the symbolic links in path, and returns the path of the regular file that they lead to.
// That file need not exist yet. Directories, pipes and devices are errors.
func RegularFile(path string) (string, error) {
	// Let the kernel follow the links first, with Stat. It refuses links that Linux's setting fs.protected_symlinks
	// forbids, which the loop below would follow.
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file, so it can't be replaced: name a file", path)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	// Follow the links one at a time, because filepath.EvalSymlinks fails if the final file does not exist yet.
	for range maxLinks {
		dir, name := filepath.Split(path)
		dir, err := filepath.EvalSymlinks(dir + ".") // dir is empty or ends in a slash, so "." names that directory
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
			// Don't use filepath.Join. It would shorten "a/../b" to "b", which is wrong if a is a symbolic link.
			path = dir + "/" + target
		}
	}
	return "", fmt.Errorf("%s: %w", path, syscall.ELOOP)
}

// A Replacement is a temporary file, with mode 0600, that atomically replaces a file whose path an operator has
// given. Write to it, and then call Commit. If the path is a symbolic link, the link stays, and its target is
// replaced.
type Replacement struct {
	*os.File
	target string // the file to replace, with symbolic links resolved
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

// Commit flushes and closes the temporary file, renames it to the target, and makes the rename durable.
func (r *Replacement) Commit() error {
	if err := errors.Join(r.Sync(), r.Close()); err != nil {
		return err
	}
	if err := os.Rename(r.Name(), r.target); err != nil {
		return err
	}
	err := SyncPath(filepath.Dir(r.target))
	// A flush is impossible if the directory may be written but not read (ErrPermission), or if its file system can't
	// flush directories (EINVAL).
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) {
		return nil
	}
	return err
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
		// For a private file of this user, only the group could not be kept, and that makes no difference.
		ownFile := old.UID == os.Geteuid()
		private := info.Mode().Perm()&0o077 == 0
		if !ownFile || !private {
			return fmt.Errorf("can't keep owner %d and group %d of %s: %w", old.UID, old.GID, from, errors.Unwrap(err))
		}
	}
	if err := copyACL(f, from); err != nil {
		return fmt.Errorf("can't keep the ACL of %s: %w", from, err)
	}
	return f.Chmod(info.Mode())
}
