//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// This file has the locking protocol of WriteFile, ReadFile, Hold and Files (the HTTP middleware). A path leads through
// any symbolic links to its target. The links and the target are the path's guarded names, each with a watermark file
// (NAME.fence) and a lock file (NAME.lock). An access creates a claim for each name, takes the locks, checks its token,
// revokes the claims of other tokens, checks again, and raises the watermarks.
//
// The target may also have other names, through hard links or mounts (canHaveOtherNames). For those, its inode has a
// watermark and a lock, too. Calls with the same token can borrow the locks of this process's Holds.

const (
	// lockPoll is the interval between attempts to take a busy lock.
	lockPoll = 5 * time.Millisecond
	// evictAfter is how long an exclusive access, such as Hold, waits for WriteFile calls before it evicts them.
	evictAfter = 2 * time.Second
)

// inodeAttribute is the extended attribute that holds a copy of the watermark. It belongs to the inode, so it is
// visible through every hard link and mount of the file.
const inodeAttribute = "user.fencepost"

// errBusy means that another access holds the lock, or that a newer token is waiting for it and goes first.
var errBusy = errors.New("the file is busy")

// An access is one attempt to have a file accept a token. locks[i] and oldWatermarks[i] belong to the name guarded[i].
type access struct {
	fileNames     // the path, its target, and its guarded names
	token         Token
	purpose       purpose
	locks         []*fileLock
	inodeLock     *fileLock // the lock on the target's inode, or nil; see guardsInode
	oldWatermarks []Token   // as the last check has read them
}

// A purpose decides how an access locks.
type purpose int

const (
	forReadWrite purpose = iota // WriteFile and ReadFile: shared locks, or locks borrowed from this process's Hold
	forHold                     // Hold: exclusive locks
	forRelease                  // fenceReplacement: exclusive locks, borrowed where possible from the Hold that is being released
	forRequest                  // Files: exclusive locks, on a name that has a watermark but no data file
)

// lockAndRaise waits for the locks, and then raises the watermarks to the token, or refuses the token. After success,
// the access holds the locks until unlock.
func (a *access) lockAndRaise(ctx context.Context) error {
	var claims []claim
	for _, name := range a.guarded {
		c, err := newClaim(name, a.token)
		if err != nil {
			return err
		}
		defer c.close()
		claims = append(claims, c)
	}
	for since := time.Now(); ; {
		err := a.tryLockAndCheck()
		if err == nil {
			return a.raiseWatermarks(claims)
		}
		a.unlock() // hold no lock while waiting, to avoid deadlocks
		if !errors.Is(err, errBusy) {
			return err
		}
		// Refuse a stale token now, without waiting for the lock. An HTTP request must wait instead, because the
		// request that holds the lock may still lower the watermark again (see restoreWatermarks).
		if a.purpose != forRequest {
			if err := a.checkWatermarks(); err != nil {
				return err
			}
		}
		// An exclusive access evicts the holders of shared locks each time that it has waited for evictAfter.
		if a.purpose != forReadWrite && time.Since(since) > evictAfter {
			since = time.Now()
			for _, name := range a.guarded {
				if err := evictWriters(name); err != nil {
					return err
				}
			}
		}
		if err := awaitPoll(ctx); err != nil {
			return err
		}
		// Show that this token is still waiting: older tokens let it go first only while its claims are fresh.
		for _, c := range claims {
			if err := c.refresh(); err != nil {
				return err
			}
		}
	}
}

// tryLockAndCheck makes one attempt to take the locks, check the token and revoke the claims of other tokens. It
// returns errBusy if the caller should wait, and errRestart if the whole access must start again.
func (a *access) tryLockAndCheck() error {
	if err := a.tryLocks(); err != nil {
		return err
	}
	// Start again if the path no longer leads to the names that were locked.
	if now, err := resolveNames(a.path); err != nil || !now.sameWatermarks(a.fileNames) {
		return errRestart
	}
	if err := a.checkWatermarks(); err != nil { // a refused token revokes nothing
		return err
	}
	insideHold := slices.ContainsFunc(a.locks, (*fileLock).isBorrowed)
	for i, name := range a.guarded {
		if a.locks[i].isBorrowed() { // the Hold has already revoked the earlier claims
			continue
		}
		paths, successorWaits, err := rivalClaims(name, a.token)
		if err != nil {
			return err
		}
		// Let a waiting successor go first, or a busy former holder could starve it. Inside a Hold that would not help,
		// because the successor must wait for the Hold anyway.
		if successorWaits && !insideHold {
			return errBusy
		}
		if err := revoke(paths); err != nil {
			return err
		}
		// Start again if the locked file is no longer the name's lock file. Another access may have replaced it in
		// evictWriters, before the revoke above could stop that.
		if !isStillAt(a.locks[i].file, name+lockSuffix) {
			return errRestart
		}
	}
	return a.checkWatermarks()
}

// tryLocks takes a lock for each name, and then that of the target itself.
func (a *access) tryLocks() error {
	for _, name := range a.guarded {
		lock, err := a.tryLockName(name)
		if err != nil {
			return err
		}
		a.locks = append(a.locks, lock)
	}
	if !a.guardsInode() {
		return nil
	}
	if !a.isMountPoint { // the lock's previous holder may have replaced the target
		a.targetInfo, _ = os.Lstat(a.target)
	}
	if !a.canHaveOtherNames() {
		return nil
	}
	// This process may already have the inode's lock: a holder may rename a directory, and then Hold its new name.
	a.inodeLock = processHolds.borrow(a.target, a.token)
	if a.inodeLock != nil {
		return nil
	}
	var err error
	a.inodeLock, err = tryLockInode(a.target)
	return err
}

// tryLockName takes the lock of one name, or borrows it from this process's Hold. It returns errBusy instead of
// waiting.
func (a *access) tryLockName(name string) (*fileLock, error) {
	if a.purpose == forReadWrite || a.purpose == forRelease {
		if lock := processHolds.borrow(name+lockSuffix, a.token); lock != nil {
			return lock, nil
		}
	}
	how := syscall.LOCK_EX
	if a.purpose == forReadWrite {
		how = syscall.LOCK_SH
	}
	file, err := tryLock(name+lockSuffix, how)
	if err != nil {
		return nil, err
	}
	return newFileLock(file, unlockFile), nil
}

// guardsInode reports whether the access must also lock the target's inode, and raise the inode's watermark. That is
// needed if the target may be changed in place, because the change then shows under its other names, too. A Hold may
// do that, and a mounted file can be changed in no other way.
func (a *access) guardsInode() bool {
	return a.purpose == forHold || a.purpose == forRelease || a.purpose == forReadWrite && a.isMountedFile()
}

// evictWriters takes a name's lock away from WriteFile and ReadFile calls, which hold it shared and may be paused.
// It revokes all claims, and replaces the lock file with a new one. The evicted writers start again.
func evictWriters(name string) error {
	lock, err := tryLock(name+lockSuffix, syscall.LOCK_SH)
	if err != nil {
		return nil // a Hold can't be evicted
	}
	defer lock.Close()
	info, err := lock.Stat()
	if err != nil || info.Size() > 0 { // lock files are empty, so this is a user's file: don't replace it
		return err
	}
	nobody := Token{Lease: rand.Text()} // differs from every other token, including those of other evictions
	c, err := newClaim(name, nobody)
	if err != nil {
		return err
	}
	defer c.close()
	// The claim becomes the new lock file: empty, with the old one's mode and owner, and readable by all who can write
	// the directory.
	if err := c.fill(nil, info.Mode().Perm(), info); err != nil {
		return err
	}
	makeLockReadable(c.file, filepath.Dir(name+lockSuffix))
	// Revoke all other claims. Then replace the lock file, unless another eviction has done so already.
	paths, _, err := rivalClaims(name, nobody)
	if err = errors.Join(err, revoke(paths)); err != nil || !isStillAt(lock, name+lockSuffix) {
		return err
	}
	return c.renameOver(name + lockSuffix)
}

// checkWatermarks returns a *RefusedError if the watermark of a name, of the target's inode or of a parent directory
// refuses the token. It stores the names' watermarks in a.oldWatermarks.
func (a *access) checkWatermarks() error {
	a.oldWatermarks = nil
	for _, name := range slices.Concat(a.guarded, a.checkedOnly) {
		accepted, err := readWatermark(name)
		if err == nil {
			err = checkToken(name, accepted, a.token)
		}
		if err != nil {
			return err
		}
		a.oldWatermarks = append(a.oldWatermarks, accepted)
	}
	if a.purpose != forRequest && a.canHaveOtherNames() {
		// The inode's watermark counts if the target is a mount point, or if it is of the same lease. Otherwise the
		// target may have been renamed from another lease's resource, which is impossible for a mount point.
		if accepted := inodeWatermark(a.target); a.isMountPoint || accepted.Lease == a.token.Lease {
			if err := checkToken(inodeResource(a.target), accepted, a.token); err != nil {
				return err
			}
		}
	}
	return a.checkParents()
}

// checkParents refuses the token if a parent directory has accepted a newer token of the same lease. The directories
// are separate resources, so other leases' watermarks don't count. Nor do watermark files in sticky directories,
// which any user could have created.
func (a *access) checkParents() error {
	for _, dir := range a.parents() {
		for _, name := range []string{dir, dir + insideDir} { // its watermark file is beside it, or inside it
			accepted, err := readWatermark(name)
			if err != nil || accepted.Lease != a.token.Lease || isSticky(filepath.Dir(name+fenceSuffix)) {
				continue
			}
			if err := checkToken(name, accepted, a.token); err != nil {
				return err
			}
		}
		if accepted := inodeWatermark(dir); accepted.Lease == a.token.Lease {
			if err := checkToken(inodeResource(dir), accepted, a.token); err != nil {
				return err
			}
		}
	}
	return nil
}

// inodeResource returns the resource name for a refusal by an inode's watermark, so that the user can find it.
func inodeResource(path string) string { return path + " (extended attribute " + inodeAttribute + ")" }

// raiseWatermarks durably stores the token as the watermark of each guarded name, by renaming that name's claim. If
// guardsInode is true, it also stores the token in the target's inode.
func (a *access) raiseWatermarks(claims []claim) error {
	for i, name := range a.guarded {
		if a.oldWatermarks[i] != a.token {
			if err := writeWatermark(claims[i], name, a.token); err != nil {
				return err
			}
		}
	}
	// The inode is left alone if it isn't guarded, doesn't exist, or already has this token.
	if !a.guardsInode() || a.targetInfo == nil || inodeWatermark(a.target) == a.token {
		return nil
	}
	stored, err := setInodeWatermark(a.target, a.token)
	if stored && a.inodeLock != nil {
		return a.inodeLock.file.Sync()
	}
	return err
}

// restoreWatermarks restores the watermarks from before raiseWatermarks. Files calls it after an unauthorized request.
// That is safe because the access still holds exclusive locks, and has changed no data.
func (a *access) restoreWatermarks() (err error) {
	for i, name := range a.guarded {
		if a.oldWatermarks[i] == (Token{}) {
			err = errors.Join(err, os.Remove(name+fenceSuffix))
		} else if a.oldWatermarks[i] != a.token {
			c, failed := newClaim(name, a.token)
			if failed != nil {
				return failed
			}
			err = errors.Join(err, writeWatermark(c, name, a.oldWatermarks[i]))
			c.close()
		}
	}
	return err
}

// allLocks returns the locks of the names and of the target.
func (a *access) allLocks() []*fileLock {
	if a.inodeLock == nil {
		return a.locks
	}
	return append([]*fileLock{a.inodeLock}, a.locks...)
}

func (a *access) unlock() {
	for _, lock := range a.allLocks() {
		lock.release()
	}
	a.locks = nil
	a.inodeLock = nil
}

// readWatermark returns the token in name's watermark file, or the zero Token if there is no such file.
func readWatermark(name string) (accepted Token, err error) {
	text, err := os.ReadFile(name + fenceSuffix)
	if errors.Is(err, fs.ErrNotExist) {
		return Token{}, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &accepted)
	}
	if err == nil {
		err = accepted.validate()
	}
	if err != nil {
		return Token{}, fmt.Errorf("read which token %s has accepted: %w", name, err)
	}
	return accepted, nil
}

// writeWatermark writes t to the claim, and renames the claim over name's watermark file.
func writeWatermark(c claim, name string, t Token) error {
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	if err := c.fill(text, 0o644, nil); err != nil { // nil: don't change the claim's owner
		return err
	}
	return c.renameOver(name + fenceSuffix)
}

// awaitPoll waits for lockPoll, or fails when ctx is done.
func awaitPoll(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(lockPoll):
		return nil
	}
}
