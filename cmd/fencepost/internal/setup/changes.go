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
	secretFileMode    = 0o600
	publicFileMode    = 0o644
	privateFolderMode = 0o700

	retiredFolder = "retired"
)

// changes collects the changes that a subcommand will make in the cluster directory. Nothing changes on disk until
// apply runs the steps. Each step changes one file atomically. File names are relative to dir, and separated by
// slashes.
type changes struct {
	dir        string
	now        time.Time
	steps      []step
	retireInto string // the subfolder of retiredFolder for the files that this subcommand retires; chosen at first use
}

// A step is the planned change of one file.
type step struct {
	name    string
	content []byte // the new content, or nil if the step retires the file
	do      func() error
}

func (c *changes) path(name string) string { return filepath.Join(c.dir, filepath.FromSlash(name)) }

// read returns a file's content on disk, regardless of planned steps. It returns nil, and no error, if the file does
// not exist. For an empty file, the result is empty but not nil.
func (c *changes) read(name string) ([]byte, error) {
	text, err := os.ReadFile(c.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return append([]byte{}, text...), nil
}

// planWrite plans to create or replace a file, unless the file already has this content.
func (c *changes) planWrite(name string, text []byte, mode fs.FileMode) error {
	old, err := c.read(name)
	if err == nil && !bytes.Equal(old, text) {
		c.steps = append(c.steps, step{name, text, func() error { return replace(c.path(name), text, mode) }})
	}
	return err
}

// planWriteSecret plans to create a secret file. The step fails if the file exists, so no secret is ever overwritten.
func (c *changes) planWriteSecret(name string, text []byte) {
	c.steps = append(c.steps, step{name, text, func() error {
		if _, err := os.Lstat(c.path(name)); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s is in the way of a new secret: move it away", c.path(name))
		}
		return replace(c.path(name), text, secretFileMode)
	}})
}

// planRetire plans to move a file or folder to retiredFolder, if it exists.
func (c *changes) planRetire(name string) {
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

// wasRetired reports whether an earlier subcommand has retired a file of this name.
func (c *changes) wasRetired(name string) bool {
	return len(c.glob(path.Join(retiredFolder, "*", name))) > 0
}

func (c *changes) glob(pattern string) []string {
	names, _ := fs.Glob(os.DirFS(c.dir), pattern) // only a malformed pattern fails
	return names
}

// apply runs the planned steps in order, and stops at the first error.
func (c *changes) apply() error {
	// A subcommand that was killed leaves a temporary file behind, named FILE.RANDOM.partial. Delete such files from
	// the nodes' and the admin's folders, so that they are not copied to another machine with their folder.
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

// replace creates or replaces a file atomically and durably. Unless mode is secretFileMode, a file that exists keeps
// its access rights.
func replace(file string, text []byte, mode fs.FileMode) error {
	if err := makeFolder(filepath.Dir(file)); err != nil {
		return err
	}
	// f is a temporary file. Commit renames it to file, and Discard deletes it unless it was committed.
	f, err := datadir.NewReplacement(file)
	if err != nil {
		return err
	}
	defer f.Discard()
	if err := f.Chmod(mode); err != nil {
		return err
	}
	if mode != secretFileMode {
		if err := f.KeepAccess(); err != nil {
			return err
		}
	}
	if _, err := f.Write(text); err != nil {
		return err
	}
	return f.Commit()
}

// makeFolder is like os.MkdirAll, but syncs each parent, so that the new folders survive a power failure.
func makeFolder(dir string) error {
	// Stop if dir exists (err is then nil), can't be examined, or is the root.
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
		return err
	}
	if err := makeFolder(filepath.Dir(dir)); err != nil {
		return err
	}
	defer syncFolder(filepath.Dir(dir))
	return os.Mkdir(dir, privateFolderMode)
}

// syncFolder flushes a folder's entries to disk. It ignores errors, because some file systems can't sync a directory.
func syncFolder(dir string) { datadir.SyncPath(dir) }
