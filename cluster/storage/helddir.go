package storage

import (
	"errors"
	"io/fs"
	"os"
)

// heldDir is an open data directory. If somebody moves it, new files still go beside the old ones, so
// that it stays whole. Its methods have one caller at a time.
type heldDir struct {
	root    *os.Root
	entries *os.File // the directory itself, to flush it
}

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

// create makes an empty file. If the directory was deleted, it goes on in a new one.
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
	_ = d.close() // nothing is left to flush
	*d = *remade
	return d.root.OpenFile(name, flags, 0o600)
}

// remove accepts that the file is gone already.
func (d *heldDir) remove(name string) error {
	if err := d.root.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// sync flushes the names of the files.
func (d *heldDir) sync() error { return d.entries.Sync() }

func (d *heldDir) close() error { return errors.Join(d.entries.Close(), d.root.Close()) }

// remakeDataDir lets a node go on whose whole directory was deleted.
func remakeDataDir(path string) {
	_ = os.MkdirAll(path, 0o700) // if it fails, so does the write that needs it
}
