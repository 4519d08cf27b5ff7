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

// WriteFile replaces a file, or changes nothing. A *RefusedError says that a newer token was
// accepted before. The watermark is in path.fence, beside the file.
//
// The file gets exactly these permissions, whatever the umask. It keeps its owner and group, as far
// as the process may set them, unless it is setuid or setgid, or in a sticky directory such as /tmp.
// Access control lists and other extended attributes are not kept.
// If path is a link, the file that it leads to is replaced.
// A process that is paused in WriteFile delays no newer WriteFile or [ReadFile], and a [Hold] for
// two seconds.
//
// It protects against processes on the same machine that write with this function, too. On a
// network file system, locks and renames of several machines are not reliable: there, the
// token protects nothing.
func WriteFile(ctx context.Context, path string, data []byte, perm os.FileMode, t Token) error {
	if ctx.Err() != nil {
		return cancelled(ctx, path)
	}
	return withFile(ctx, path, t, forFile, func(a *access) error {
		defer a.close()
		if a.info != nil && !a.info.Mode().IsRegular() {
			return errors.New("it is not a regular file: use Hold")
		}
		if a.isMountedFile() {
			return errors.New("it is mounted on its own, so it can't be replaced: mount the directory that contains it, or use Hold")
		}
		if err := checkNotOurs(a.target); err != nil {
			return err
		}
		staged, err := newClaim(a.target, t)
		if err != nil {
			return err
		}
		defer staged.close()
		if _, err := setInodeWatermark(staged.file.Name(), t); err != nil {
			return err
		}
		if err := staged.fill(data, perm, ownerToKeep(a.fileNames, perm)); err != nil {
			return err
		}
		if err := context.Cause(ctx); err != nil { // a large file takes a while
			return err
		}
		if err := a.enter(ctx); err != nil {
			return err
		}
		return staged.commit(a.target)
	})
}

// ownerToKeep returns the file whose owner the new file gets, or nil. A stranger may have created
// the old file in /tmp, and a setuid program must not begin to run as somebody else.
func ownerToKeep(n fileNames, perm os.FileMode) fs.FileInfo {
	if perm&(fs.ModeSetuid|fs.ModeSetgid) != 0 || isSticky(filepath.Dir(n.target)) {
		return nil
	}
	return n.info
}

// ReadFile refuses older tokens from now on, and reads the file. A new holder reads with it:
// no former holder can change what it has read.
func ReadFile(ctx context.Context, path string, t Token) (data []byte, err error) {
	if ctx.Err() != nil {
		return nil, cancelled(ctx, path)
	}
	err = withFile(ctx, path, t, forFile, func(a *access) (err error) {
		defer a.close()
		if err = a.enter(ctx); err == nil {
			data, err = os.ReadFile(a.target)
		}
		return err
	})
	return data, err
}

// Hold is for changes of any other kind to what path names: a directory, a device, a link that
// is switched. Until release is called, nobody else can Hold it; afterwards, nobody with an
// older token can. A link and its target each remember the token.
//
// Until release is called, this process can call [WriteFile] and [ReadFile] for path with the same
// token. A second Hold waits for the first, also in the same goroutine.
//
// If path is a mount point, such as a container's volume, its watermark and lock are inside it.
//
// Nothing can take a Hold away from a paused process, which would carry on with its change.
// Newer tokens wait until that process goes on or is killed, or until their ctx ends.
func Hold(ctx context.Context, path string, t Token) (release func(), err error) {
	if ctx.Err() != nil {
		return nil, cancelled(ctx, path)
	}
	a, err := hold(ctx, path, t, forHold)
	if err != nil {
		return nil, err
	}
	stopLending := holds.add(a)
	return sync.OnceFunc(func() {
		fenceReplacement(a)
		stopLending()
		a.close()
	}), nil
}

// fenceReplacement raises the watermarks of what a Hold leaves behind. The holder may have switched
// a link, replaced the target, or emptied a volume. Older tokens must not reach the result by another name.
func fenceReplacement(a *access) {
	now, err := namesOf(a.path)
	if err != nil {
		return
	}
	replaced := now.info != nil && (a.info == nil || !os.SameFile(now.info, a.info))
	emptied := now.isVolume() && !exists(now.target+inside+fenceSuffix)
	if now.target == a.target && !replaced && !emptied {
		return
	}
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	if b, err := hold(noWait, now.target, a.token, forRelease); err == nil {
		b.close()
	}
}

func cancelled(ctx context.Context, path string) error {
	return fmt.Errorf("guard %s: %w", path, context.Cause(ctx))
}

// hold makes its first attempt even if ctx has ended.
func hold(ctx context.Context, path string, t Token, why purpose) (held *access, err error) {
	err = withFile(ctx, path, t, why, func(a *access) error {
		if err := a.enter(ctx); err != nil {
			a.close()
			return err
		}
		held = a
		return nil
	})
	return held, err
}

// withFile calls attempt, and again after each errAgain.
func withFile(ctx context.Context, path string, t Token, why purpose, attempt func(*access) error) error {
	err := t.validate()
	for err == nil {
		var n fileNames
		if n, err = namesOf(path); err != nil {
			break
		}
		if err = attempt(&access{fileNames: n, token: t, purpose: why}); !errors.Is(err, errAgain) {
			break
		}
		err = awaitPoll(ctx)
	}
	if _, refused := errors.AsType[*RefusedError](err); err == nil || refused {
		return err
	}
	return fmt.Errorf("guard %s: %w", path, err)
}
