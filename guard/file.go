//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// The functions here work through an access, which is one attempt to lock a path and have it accept a token. Its target
// is the path with all links resolved. Its locks are shared for WriteFile and ReadFile, and otherwise exclusive.

// WriteFile replaces a file, or changes nothing. A *RefusedError says that a newer token was accepted before. The
// watermark is in path.fence, beside the file.
//
// The file gets exactly the permissions perm, whatever the umask. It keeps its owner and group, as far as the process
// may set them. They are not kept for a setuid or setgid file, nor in a sticky directory such as /tmp. Access control
// lists and other extended attributes are not kept. If path is a link, the file that it leads to is replaced.
//
// A process that is paused in WriteFile does not delay a WriteFile or [ReadFile] with a newer token. It delays a [Hold]
// by two seconds.
//
// WriteFile protects against processes on the same machine that write with this function, too. On a network file
// system, locks and renames of several machines are not reliable: there, the token protects nothing.
func WriteFile(ctx context.Context, path string, data []byte, perm os.FileMode, t Token) error {
	if ctx.Err() != nil {
		return cancelled(ctx, path)
	}
	return withAccess(ctx, path, t, forReadWrite, func(a *access) error {
		defer a.unlock()
		if a.targetInfo != nil && !a.targetInfo.Mode().IsRegular() {
			return errors.New("it is not a regular file: use Hold")
		}
		if a.isMountedFile() {
			return errors.New("it is mounted on its own, so it can't be replaced: mount the directory that contains it, or use Hold")
		}
		if err := checkNotReserved(a.target); err != nil { // such as NAME.fence
			return err
		}
		// Write the new contents to a claim before checking the token. If a newer token arrives after the check, it revokes
		// the claim, and the final rename fails.
		staged, err := newClaim(a.target, t)
		if err != nil {
			return err
		}
		defer staged.close()
		// Also store the token in the new file's extended attribute, where other hard links and mounts can see it.
		if _, err := setInodeWatermark(staged.file.Name(), t); err != nil {
			return err
		}
		if err := staged.fill(data, perm, ownerToKeep(a.fileNames, perm)); err != nil {
			return err
		}
		if err := context.Cause(ctx); err != nil { // ctx may have been cancelled while a large file was written
			return err
		}
		if err := a.lockAndRaise(ctx); err != nil {
			return err
		}
		return staged.renameOver(a.target)
	})
}

// ownerToKeep returns the old file's info if the new file should keep its owner, and otherwise nil. The owner is not
// kept in a sticky directory such as /tmp, where another user may have created the old file, nor for a setuid or
// setgid file, which must not begin to run as another user.
func ownerToKeep(n fileNames, perm os.FileMode) fs.FileInfo {
	if perm&(fs.ModeSetuid|fs.ModeSetgid) != 0 || isSticky(filepath.Dir(n.target)) {
		return nil
	}
	return n.targetInfo
}

// ReadFile makes the file refuse tokens older than t from now on, and then reads it. A new holder should read with
// ReadFile, so that no former holder can change what it has read.
func ReadFile(ctx context.Context, path string, t Token) (data []byte, err error) {
	if ctx.Err() != nil {
		return nil, cancelled(ctx, path)
	}
	err = withAccess(ctx, path, t, forReadWrite, func(a *access) (err error) {
		defer a.unlock()
		if err = a.lockAndRaise(ctx); err == nil {
			data, err = os.ReadFile(a.target)
		}
		return err
	})
	return data, err
}

// Hold locks path for a change that [WriteFile] can't make, such as changing a directory or a device, or switching a
// link. Until release is called, nobody else can Hold the path; afterwards, nobody with an older token can. A link
// and its target each get a watermark.
//
// Until release is called, this process can call [WriteFile] and [ReadFile] for path with the same token. A second
// Hold waits for the first, even in the same goroutine.
//
// If path is a mount point, such as a container's volume, its watermark and lock are inside it.
//
// Nothing can take a Hold away from a paused process, because the process would continue its change when it resumes.
// Newer tokens wait until that process releases the Hold or is killed, or until their ctx is done.
func Hold(ctx context.Context, path string, t Token) (release func(), err error) {
	if ctx.Err() != nil {
		return nil, cancelled(ctx, path)
	}
	a, err := hold(ctx, path, t, forHold)
	if err != nil {
		return nil, err
	}
	// Let this process's WriteFile and ReadFile calls with the same token borrow the locks.
	stopLending := processHolds.add(a)
	return sync.OnceFunc(func() {
		fenceReplacement(a)
		stopLending()
		a.unlock()
	}), nil
}

// fenceReplacement runs when a Hold is released. The holder may have switched a link, replaced the target, or emptied a
// volume (a mounted directory), so that the path now leads to something without the holder's watermark.
// fenceReplacement then tries once to raise that watermark, so that older tokens can't reach the new target by another
// name.
func fenceReplacement(a *access) {
	now, err := resolveNames(a.path)
	if err != nil {
		return
	}
	replaced := now.targetInfo != nil && (a.targetInfo == nil || !os.SameFile(now.targetInfo, a.targetInfo))
	// A volume's watermark file is inside it, so emptying the volume deletes that file.
	emptied := now.isVolume() && !exists(now.target+insideDir+fenceSuffix)
	if now.target == a.target && !replaced && !emptied {
		return
	}
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	if b, err := hold(noWait, now.target, a.token, forRelease); err == nil {
		b.unlock()
	}
}

func cancelled(ctx context.Context, path string) error {
	return fmt.Errorf("guard %s: %w", path, context.Cause(ctx))
}

// hold locks path and raises its watermarks. The caller must unlock the returned access. The first attempt is made
// even if ctx is done, so a cancelled ctx means "don't wait".
func hold(ctx context.Context, path string, t Token, why purpose) (held *access, err error) {
	err = withAccess(ctx, path, t, why, func(a *access) error {
		if err := a.lockAndRaise(ctx); err != nil {
			a.unlock()
			return err
		}
		held = a
		return nil
	})
	return held, err
}

// withAccess resolves path, and calls attempt with a new access. It repeats both steps, after a short pause, for as
// long as attempt returns errRestart (a claim was revoked, or a link was switched). It adds the path to all errors
// except refusals.
func withAccess(ctx context.Context, path string, t Token, why purpose, attempt func(*access) error) error {
	err := t.validate()
	for err == nil {
		var n fileNames
		if n, err = resolveNames(path); err != nil {
			break
		}
		if err = attempt(&access{fileNames: n, token: t, purpose: why}); !errors.Is(err, errRestart) {
			break
		}
		err = awaitPoll(ctx)
	}
	if _, refused := errors.AsType[*RefusedError](err); err == nil || refused {
		return err
	}
	return fmt.Errorf("guard %s: %w", path, err)
}
