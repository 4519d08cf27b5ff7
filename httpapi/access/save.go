package access

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"fencepost/cluster/datadir"
)

// Save validates p, and atomically replaces the permissions file at path with it. The file keeps its owner, group,
// mode and comments, and symbolic links to it stay valid. A new file, or one whose mode Load would refuse, becomes
// accessible only to its owner.
func Save(path string, p *Policy) error {
	if err := p.validate(); err != nil {
		return err
	}
	replacement, err := datadir.NewReplacement(path)
	if err != nil {
		return err
	}
	defer replacement.Discard()
	if err := replacement.KeepAccess(); err != nil {
		return fmt.Errorf("%w; nothing was changed: run the command as root", err)
	}
	// Load refuses a file that its group can write, or that other users can access at all.
	if info, err := replacement.Stat(); err == nil && info.Mode().Perm()&0o027 != 0 {
		if err := replacement.Chmod(0o600); err != nil {
			return err
		}
	}
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	text, err := rewrite(string(old), p)
	if err != nil {
		return err
	}
	if _, err := replacement.WriteString(text); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return replacement.Commit()
}

// Edit loads the permissions file at path, applies change to its policy, and saves the result. If there is no file,
// it begins with a new policy. It locks the file, so concurrent calls of Edit wait for each other.
func Edit(path string, change func(*Policy) error) error {
	path, err := datadir.RegularFile(path) // resolves symbolic links
	if err != nil {
		return err
	}
	lock, err := lockPolicy(path)
	if err != nil {
		return fmt.Errorf("lock the permissions: %w", err)
	}
	defer lock.Close()
	p, err := Load(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		p = New()
	case err != nil:
		return err
	case p.Principals == nil:
		p.Principals = map[string]*Principal{}
	}
	p.file = nil // drop the source text: errors would otherwise cite line numbers from before the change
	if err := change(p); err != nil {
		return err
	}
	return Save(path, p)
}

// lockPolicy takes an exclusive lock on the file at path, or on its directory if there is no such file. Closing the
// result unlocks it. It uses no separate lock file: if root had created that, the owner of the permissions file
// could not open it.
func lockPolicy(path string) (*os.File, error) {
	for { // repeats only if another editor has replaced or created the file meanwhile
		f, err := os.OpenFile(path, os.O_RDWR, 0) // NFS locks need write access
		if errors.Is(err, os.ErrPermission) {
			f, err = os.Open(path)
		}
		missing := errors.Is(err, os.ErrNotExist)
		if missing {
			f, err = os.Open(filepath.Dir(path))
		}
		if err != nil {
			return nil, err
		}
		locked, err := f.Stat()
		if err = errors.Join(err, datadir.Lock(f, datadir.Exclusive)); err != nil {
			f.Close()
			return nil, err
		}
		// While this call waited for the lock, another editor may have created or replaced the file.
		current, err := os.Stat(path)
		stillMissing := missing && err != nil
		stillSameFile := err == nil && os.SameFile(locked, current)
		if stillMissing || stillSameFile {
			return f, nil
		}
		f.Close()
	}
}
