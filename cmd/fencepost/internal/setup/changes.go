package setup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"fencepost/cluster/datadir"
)

const (
	secretFile    = 0o600
	publicFile    = 0o644
	privateFolder = 0o700

	retiredFolder = "retired"
)

// changes are steps that each change one file atomically. Names are relative to dir, with slashes.
type changes struct {
	dir        string
	now        time.Time
	steps      []step
	retireInto string // the subfolder of retiredFolder for the files that this subcommand retires; chosen at first use
}

type step struct {
	name    string
	content []byte // nil: the file is moved away
	do      func() error
}

func (c *changes) path(name string) string { return filepath.Join(c.dir, filepath.FromSlash(name)) }

// read returns nil, and no error, if the file does not exist.
func (c *changes) read(name string) ([]byte, error) {
	text, err := os.ReadFile(c.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return append([]byte{}, text...), nil
}

// write plans to replace a file, unless it has this content.
func (c *changes) write(name string, text []byte, mode fs.FileMode) error {
	old, err := c.read(name)
	if err == nil && !bytes.Equal(old, text) {
		c.steps = append(c.steps, step{name, text, func() error { return replace(c.path(name), text, mode) }})
	}
	return err
}

// writeSecret plans a file that must never be overwritten.
func (c *changes) writeSecret(name string, text []byte) {
	c.steps = append(c.steps, step{name, text, func() error {
		if _, err := os.Lstat(c.path(name)); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s is in the way of a new secret: move it away", c.path(name))
		}
		return replace(c.path(name), text, secretFile)
	}})
}

// retire plans to move a file or folder to retiredFolder, if it exists.
func (c *changes) retire(name string) {
	if _, err := os.Lstat(c.path(name)); errors.Is(err, fs.ErrNotExist) {
		return
	}
	if c.retireInto == "" {
		// The subfolder's name is the time and a random suffix, such as 20250131-120000-K3XQ7A.
		c.retireInto = path.Join(retiredFolder, c.now.UTC().Format("20060102-150405-")+rand.Text()[:6])
	}
	from, to := c.path(name), c.path(path.Join(c.retireInto, name))
	c.steps = append(c.steps, step{name, nil, func() error {
		if err := makeFolder(filepath.Dir(to)); err != nil {
			return err
		}
		if err := os.Rename(from, to); err != nil {
			return err
		}
		syncFolder(filepath.Dir(to))
		syncFolder(filepath.Dir(from))
		return nil
	}})
}

func (c *changes) wasRetired(name string) bool {
	return len(c.glob(path.Join(retiredFolder, "*", name))) > 0
}

func (c *changes) glob(pattern string) []string {
	names, _ := fs.Glob(os.DirFS(c.dir), pattern) // only a malformed pattern fails
	return names
}

func (c *changes) apply() error {
	// A killed command leaves its temporary file, which must not travel with a folder.
	for _, name := range append(c.glob(nodesFolder+"/*/*.*.partial"), c.glob(adminFolder+"/*.*.partial")...) {
		os.Remove(c.path(name))
	}
	for _, s := range c.steps {
		if err := s.do(); err != nil {
			return fmt.Errorf("changing %s: %w", c.path(s.name), err)
		}
	}
	return nil
}

func replace(file string, text []byte, mode fs.FileMode) error {
	if err := makeFolder(filepath.Dir(file)); err != nil {
		return err
	}
	f, err := datadir.NewReplacement(file)
	if err != nil {
		return err
	}
	defer f.Discard()
	if err := f.Chmod(mode); err != nil {
		return err
	}
	if mode != secretFile {
		if err := f.KeepAccess(); err != nil {
			return err
		}
	}
	if _, err := f.Write(text); err != nil {
		return err
	}
	return f.Commit()
}

// makeFolder is os.MkdirAll that survives a power failure.
func makeFolder(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
		return err
	}
	if err := makeFolder(filepath.Dir(dir)); err != nil {
		return err
	}
	defer syncFolder(filepath.Dir(dir))
	return os.Mkdir(dir, privateFolder)
}

// syncFolder ignores errors: some file systems can't sync a directory.
func syncFolder(dir string) { datadir.SyncPath(dir) }
