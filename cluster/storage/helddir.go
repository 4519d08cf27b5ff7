package storage

import (
	"errors"
	"io/fs"
	"os"
)

// heldDir is a data directory that is held open, and accessed through its handle instead of its path. If the
// directory is moved while the node runs, new files are still created next to the old ones, so the directory stays
// complete. It is not safe for concurrent use.
type heldDir struct {
	root    *os.Root // the handle through which files are created and removed
	entries *os.File // the directory itself, to flush it
}

// holdDir opens the directory at path. The caller must close the result.
func holdDir(path string) (*heldDir, error) {
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	entries, err := root.Open(".")
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return &heldDir{root, entries}, nil
}

// create creates an empty file. If the directory was deleted, create first makes a new one at the original path,
// and holds that one from then on.
func (d *heldDir) create(name string) (*os.File, error) {
	const flags = os.O_RDWR | os.O_CREATE | os.O_TRUNC
	f, err := d.root.OpenFile(name, flags, 0o600)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	remakeDataDir(d.root.Name())
	remade, err := holdDir(d.root.Name())
	if err != nil {
		return nil, err
	}
	_ = d.close() // the deleted directory has nothing left to flush
	*d = *remade
	return d.root.OpenFile(name, flags, 0o600)
}

// remove deletes a file. It is not an error if the file does not exist.
func (d *heldDir) remove(name string) error {
	if err := d.root.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// sync flushes the directory's entries, which makes the names of new files durable.
func (d *heldDir) sync() error { return d.entries.Sync() }

func (d *heldDir) close() error { return errors.Join(d.entries.Close(), d.root.Close()) }

// remakeDataDir creates the data directory again if it was deleted, so that a running node can keep writing.
func remakeDataDir(path string) {
	_ = os.MkdirAll(path, 0o700) // if it fails, so does the write that needs it
}
