//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"time"
)

// A claim is a temporary file in the directory NAME.claims, beside the guarded file NAME. Its owner writes by renaming
// the claim over a watermark file or over guarded data. Anybody can revoke a claim by deleting it: the rename then
// fails, wherever the owner was paused. So writers need no exclusive lock.
//
// Each writer first creates its claims, then revokes those of other tokens, and then reads the watermark. So of two
// competing writers, at least one sees the other's claim, or the watermark that the claim has become.
type claim struct{ file *os.File }

// Older tokens wait while a newer token has a claim, so that the newer one goes first. claimPriorityTime is how long a
// claim has that effect after its last refresh. Safety does not depend on it.
const claimPriorityTime = 10 * time.Second

// errRestart means that the access must start again, because a claim was revoked or a link was switched. The next
// attempt finds out whether the token is still accepted.
var errRestart = errors.New("the attempt has to be repeated")

var claimName = regexp.MustCompile(`^([0-9]+)-([0-9a-f]{32})-[A-Z2-7]+$`) // token, lease hash, random suffix

// leaseHash returns 32 hexadecimal digits that stand for the lease's name in a claim's file name.
func leaseHash(t Token) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(t.Lease))) }

// newClaim creates an empty claim of token t on name, and the claims directory if that is missing.
func newClaim(name string, t Token) (claim, error) {
	dir := name + claimsSuffix
	for range 100 { // retry, because another writer's close may remove the empty directory at any time
		f, err := os.OpenFile(fmt.Sprintf("%s/%d-%s-%s", dir, t.Number, leaseHash(t), rand.Text()), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if !errors.Is(err, fs.ErrNotExist) {
			return claim{f}, err
		}
		if err := mkdirLikeParent(dir); err != nil {
			return claim{}, err
		}
	}
	return claim{}, errRestart
}

// mkdirLikeParent creates dir, unless it exists, with its parent's owner and mode. So all users who can write the
// parent can write dir. It prepares the directory under a temporary name, and then renames it.
func mkdirLikeParent(dir string) error {
	parent, err := os.Stat(filepath.Dir(dir))
	if err != nil {
		return err
	}
	temp, err := os.MkdirTemp(filepath.Dir(dir), ".claims")
	if err != nil {
		return err
	}
	// Ignore errors: the process may not be allowed to change owners, or the file system may have no permissions.
	if owner := parent.Sys().(*syscall.Stat_t); os.Chown(temp, int(owner.Uid), int(owner.Gid)) != nil {
		os.Chown(temp, -1, int(owner.Gid)) // -1 keeps the owner, so only the group changes
	}
	os.Chmod(temp, parent.Mode()|0o700)
	if err := syscall.Rename(temp, dir); err != nil {
		os.Remove(temp)
		if !errors.Is(err, fs.ErrExist) {
			return &fs.PathError{Op: "mkdir", Path: dir, Err: err}
		}
	}
	return nil
}

// copyOwner gives a file the owner and the group of another, or as much of that as we may.
func copyOwner(to *os.File, from fs.FileInfo) {
	owner := statOf(from)
	if to.Chown(int(owner.Uid), int(owner.Gid)) != nil {
		to.Chown(-1, int(owner.Gid))
	}
}

// fill writes data to the claim, sets its permissions, and flushes it. If ownerFrom is not nil, the claim gets that
// file's owner.
func (c claim) fill(data []byte, perm os.FileMode, ownerFrom fs.FileInfo) error {
	_, err := c.file.Write(data)
	err = errors.Join(err, c.file.Chmod(perm))
	if ownerFrom != nil {
		copyOwner(c.file, ownerFrom)
	}
	return errors.Join(err, c.file.Sync())
}

// refresh updates the claim's modification time, to show that its owner is still waiting (see claimPriorityTime).
func (c claim) refresh() error {
	now := time.Now()
	return restartIfGone(os.Chtimes(c.file.Name(), now, now))
}

// renameOver renames the claim over path, and returns errRestart if the claim was revoked. Even after a power failure,
// path has either the old or the new contents.
func (c claim) renameOver(path string) error {
	dir, err := os.Open(filepath.Dir(path)) // first, so that nothing has changed if it fails
	if err != nil {
		return restartIfGone(err)
	}
	defer dir.Close()
	if err := os.Rename(c.file.Name(), path); err != nil {
		return restartIfGone(err)
	}
	return dir.Sync()
}

// restartIfGone turns "file does not exist" into errRestart, and returns other errors unchanged.
func restartIfGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return errRestart
	}
	return err
}

func (c claim) close() {
	c.file.Close()
	os.Remove(c.file.Name())                   // fails after renameOver
	syscall.Rmdir(filepath.Dir(c.file.Name())) // fails while the directory has other claims
}

// rivalClaims returns the paths of the claims that tokens other than t have on name. successorWaits reports whether one
// belongs to a newer token of the same lease, and was refreshed within claimPriorityTime.
func rivalClaims(name string, t Token) (paths []string, successorWaits bool, err error) {
	entries, err := os.ReadDir(name + claimsSuffix)
	if err != nil {
		return nil, false, restartIfGone(err)
	}
	for _, e := range entries {
		m := claimName.FindStringSubmatch(e.Name())
		if m == nil {
			continue
		}
		number, _ := strconv.ParseUint(m[1], 10, 64)
		sameLease := m[2] == leaseHash(t)
		if sameLease && number == t.Number {
			continue
		}
		paths = append(paths, name+claimsSuffix+"/"+e.Name())
		// With Abs, a modification time far in the future doesn't count as recent either.
		if info, err := e.Info(); err == nil && sameLease && number > t.Number && time.Since(info.ModTime()).Abs() < claimPriorityTime {
			successorWaits = true
		}
	}
	return paths, successorWaits, nil
}

func revoke(claims []string) error {
	for _, path := range claims {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
