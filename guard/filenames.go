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

// The guard keeps its files beside the guarded file, under that file's name with these suffixes.
const (
	fenceSuffix  = ".fence"  // the watermark
	lockSuffix   = ".lock"   // exclusive for Hold, shared for WriteFile and ReadFile
	claimsSuffix = ".claims" // a directory, only while somebody waits or writes
)

// insideDir is appended to a directory's name to put the guard's files inside the directory. For example, dir +
// insideDir + fenceSuffix is the file "..fence" in dir, whereas dir + fenceSuffix is "dir.fence" beside it.
const insideDir = "/."

// maxLinks limits how many symbolic links resolveNames follows, so that a loop of links ends with an error.
const maxLinks = 255

// fileNames describes a path after its symbolic links have been followed. The final file or directory is the target.
// Each link on the way is a name of the target, too, and has its own watermark.
type fileNames struct {
	path         string      // absolute, and not resolved
	target       string      // the path with all links resolved
	targetInfo   fs.FileInfo // nil if the target does not exist
	isMountPoint bool
	guarded      []string // the names that get a lock and a watermark: the links on the way, and last the target
	checkedOnly  []string // links and mount points in directories that we can't write: their watermarks aren't raised
}

// sameWatermarks reports whether the path still leads to the same watermarks.
func (n fileNames) sameWatermarks(other fileNames) bool {
	return n.target == other.target && slices.Equal(n.guarded, other.guarded)
}

// resolveNames resolves path one link at a time, and collects each name on the way. The target need not exist.
func resolveNames(path string) (n fileNames, err error) {
	n.path = path
	if path == "" {
		return n, errors.New("the path is empty")
	}
	if !filepath.IsAbs(path) {
		wd, err := os.Getwd()
		if err != nil {
			return n, err
		}
		n.path = wd + "/" + path // not filepath.Join, whose removal of ".." is wrong after a symbolic link
	}
	name := n.path
	for range maxLinks {
		if name, err = inRealDirectory(name); err != nil {
			return n, err
		}
		next, err := os.Readlink(name)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EINVAL) { // name is missing, or is not a link
			n.addTarget(name)
			return n, nil
		}
		if err != nil {
			return n, err
		}
		n.addGuardedOrChecked(name)
		if !filepath.IsAbs(next) {
			next = filepath.Dir(name) + "/" + next
		}
		name = next
	}
	return n, syscall.ELOOP
}

// addTarget adds the names of the file or directory at the end of the links.
func (n *fileNames) addTarget(name string) {
	n.target = name
	if info, err := os.Lstat(name); err == nil {
		n.targetInfo = info
		n.isMountPoint = isMountPoint(name, info)
	}
	// Containers share only the inside of a volume (a mounted directory), so its watermark must be there. Also use an
	// inside watermark that already exists, such as the one that version 0.1.0 writes for the path ".".
	if n.isVolume() || exists(name+insideDir+fenceSuffix) {
		n.guarded = append(n.guarded, name+insideDir)
	}
	// The target also gets a watermark beside it. If a volume's parent is not writable, that watermark is checked, but
	// not raised.
	if n.isVolume() {
		n.addGuardedOrChecked(name)
	} else {
		n.guarded = append(n.guarded, name)
	}
}

// isVolume reports whether the target is a mounted directory.
func (n fileNames) isVolume() bool { return n.isMountPoint && n.targetInfo.IsDir() }

// isMountedFile reports whether the target is a file that is mounted on its own. Other mounts share only its inode.
func (n fileNames) isMountedFile() bool { return n.isMountPoint && n.targetInfo.Mode().IsRegular() }

// canHaveOtherNames reports whether the target may be reachable by a path that does not lead through its name. That
// is true of a directory, which may be mounted elsewhere, and of a file that has hard links or is mounted.
func (n fileNames) canHaveOtherNames() bool {
	if n.targetInfo == nil {
		return false
	}
	hasHardLinks := n.targetInfo.Mode().IsRegular() && statOf(n.targetInfo).Nlink > 1
	return n.targetInfo.IsDir() || hasHardLinks || n.isMountedFile()
}

// addGuardedOrChecked adds name to n.guarded if this process can write its directory, and otherwise to n.checkedOnly.
func (n *fileNames) addGuardedOrChecked(name string) {
	const writable = 2 // W_OK
	if syscall.Access(filepath.Dir(name), writable) == nil {
		n.guarded = append(n.guarded, name)
	} else {
		n.checkedOnly = append(n.checkedOnly, name)
	}
}

// onAnotherDevice recognizes a directory as a mount point, unless it is a bind mount within one file system.
func onAnotherDevice(name string, info fs.FileInfo) bool {
	parent, err := os.Stat(filepath.Dir(name))
	return err == nil && info.IsDir() && statOf(parent).Dev != statOf(info).Dev
}

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

// inRealDirectory resolves all of an absolute path but its last element.
func inRealDirectory(path string) (string, error) {
	for len(path) > 1 && (strings.HasSuffix(path, "/") || strings.HasSuffix(path, "/.")) {
		path = path[:len(path)-1]
	}
	dir, name := filepath.Split(path)
	dir, err := filepath.EvalSymlinks(dir)
	return filepath.Join(dir, name), err
}

// checkNotReserved returns an error if name is the watermark file, lock file or claims directory of another guarded
// file. WriteFile must not replace those.
func checkNotReserved(name string) error {
	suffix := filepath.Ext(name)
	guardedFile := strings.TrimSuffix(name, suffix)
	if sameFile(guardedFile+fenceSuffix, guardedFile+strings.ToUpper(fenceSuffix)) { // the file system ignores case
		suffix = strings.ToLower(suffix)
	}
	// The name is reserved if it has one of the guard's suffixes, and guardedFile already has a watermark and a lock
	// file.
	if slices.Contains([]string{fenceSuffix, lockSuffix, claimsSuffix}, suffix) && exists(guardedFile+fenceSuffix) && exists(guardedFile+lockSuffix) {
		return fmt.Errorf("the guard of %s needs that name: choose another", guardedFile)
	}
	return nil
}

// parents returns the directories above the path, both as it was given and with its links resolved. It leaves out the
// root.
func (n fileNames) parents() (dirs []string) {
	for _, path := range slices.Compact([]string{filepath.Clean(n.path), n.target}) {
		for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// isSticky reports whether dir has the sticky bit, like /tmp, where any user can create files. It also returns true
// if dir can't be examined.
func isSticky(dir string) bool {
	info, err := os.Stat(dir)
	return err != nil || info.Mode()&fs.ModeSticky != 0
}

func sameFile(a, b string) bool {
	first, errFirst := os.Lstat(a)
	second, errSecond := os.Lstat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
