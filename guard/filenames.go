//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// The guard keeps these beside a file.
const (
	fenceSuffix  = ".fence"  // the watermark
	lockSuffix   = ".lock"   // exclusive for Hold, shared for WriteFile and ReadFile
	claimsSuffix = ".claims" // a directory, only while somebody waits or writes
)

const maxLinks = 255

// fileNames are the names by which a path reaches its file.
type fileNames struct {
	path    string   // absolute, and not resolved
	guarded []string // each has a watermark: the links on the way, and last the target
	foreign []string // links in directories that we can't write: their watermarks are only read
}

func (n fileNames) target() string { return n.guarded[len(n.guarded)-1] }

// namesOf follows links one by one. The target need not exist.
func namesOf(path string) (n fileNames, err error) {
	if n.path = path; path == "" {
		return n, errors.New("the path is empty")
	}
	if !filepath.IsAbs(path) {
		wd, err := os.Getwd()
		if err != nil {
			return n, err
		}
		n.path = wd + "/" + path // not cleaned: link/.. is not .
	}
	name := n.path
	for range maxLinks {
		if name, err = inRealDirectory(name); err != nil {
			return n, err
		}
		next, err := os.Readlink(name)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EINVAL) { // no link
			// 0.1.0 keeps the watermark of "." inside that directory.
			if exists(name + "/." + fenceSuffix) {
				n.guarded = append(n.guarded, name+"/.")
			}
			n.guarded = append(n.guarded, name)
			return n, nil
		}
		if err != nil {
			return n, err
		}
		const writable = 2 // W_OK
		if syscall.Access(filepath.Dir(name), writable) == nil {
			n.guarded = append(n.guarded, name)
		} else {
			n.foreign = append(n.foreign, name)
		}
		if !filepath.IsAbs(next) {
			next = filepath.Dir(name) + "/" + next
		}
		name = next
	}
	return n, syscall.ELOOP
}

// inRealDirectory resolves all of an absolute path but its last element.
func inRealDirectory(path string) (string, error) {
	for len(path) > 1 && (strings.HasSuffix(path, "/") || strings.HasSuffix(path, "/.")) {
		path = path[:len(path)-1]
	}
	dir, name := filepath.Split(path)
	dir, err := filepath.EvalSymlinks(dir)
	return filepath.Join(dir, name), err
}

// checkNotOurs keeps one resource from replacing the watermark or the lock of another.
func checkNotOurs(name string) error {
	suffix := filepath.Ext(name)
	owner := strings.TrimSuffix(name, suffix)
	if slices.Contains([]string{fenceSuffix, lockSuffix, claimsSuffix}, suffix) && exists(owner+fenceSuffix) && exists(owner+lockSuffix) {
		return fmt.Errorf("the guard of %s needs that name: choose another", owner)
	}
	return nil
}

// parents are the directories, and links to directories, that the path leads through. It leaves
// out those in a directory like /tmp, where a stranger could put a watermark beside them.
func (n fileNames) parents() (dirs []string) {
	for _, path := range slices.Compact([]string{filepath.Clean(n.path), n.target()}) {
		for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
			if above, err := os.Stat(filepath.Dir(dir)); err == nil && above.Mode()&fs.ModeSticky == 0 {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
