//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
)

// WriteFile replaces a file, or changes nothing. A *RefusedError says that a newer token was
// accepted before. The watermark is in path.fence, beside the file.
//
// The file gets exactly these permissions. If path is a link, the file that it leads to is
// replaced. A process that is paused in WriteFile delays no newer WriteFile or [ReadFile], and
// a [Hold] for two seconds.
//
// It protects against processes on the same machine that write with this function, too. On a
// network file system, locks and renames of several machines are not reliable: there, the
// token protects nothing.
func WriteFile(ctx context.Context, path string, data []byte, perm os.FileMode, t Token) error {
	return withFile(ctx, path, t, func(a *access) error {
		defer a.close()
		target := a.target()
		if info, err := os.Lstat(target); err == nil && !info.Mode().IsRegular() {
			return errors.New("it is not a regular file: use Hold")
		}
		if err := checkNotOurs(target); err != nil {
			return err
		}
		staged, err := newClaim(target, t)
		if err != nil {
			return err
		}
		defer staged.close()
		if err := staged.fill(data, perm); err != nil {
			return err
		}
		if err := a.enter(ctx, syscall.LOCK_SH); err != nil {
			return err
		}
		return staged.commit(target)
	})
}

// ReadFile refuses older tokens from now on, and reads the file. A new holder reads with it:
// no former holder can change what it has read.
func ReadFile(ctx context.Context, path string, t Token) (data []byte, err error) {
	err = withFile(ctx, path, t, func(a *access) (err error) {
		defer a.close()
		if err = a.enter(ctx, syscall.LOCK_SH); err == nil {
			data, err = os.ReadFile(a.target())
		}
		return err
	})
	return data, err
}

// Hold is for changes of any other kind to what path names: a directory, a device, a link that
// is switched. Until release is called, nobody else can Hold it; afterwards, nobody with an
// older token can. A link and its target each remember the token.
//
// Nothing can take a Hold away from a paused process, which would carry on with its change.
// Others wait until that process goes on or is killed, or until their ctx ends.
func Hold(ctx context.Context, path string, t Token) (release func(), err error) {
	a, err := hold(ctx, path, t)
	if err != nil {
		return nil, err
	}
	return sync.OnceFunc(func() {
		// If a link was switched, older tokens must not reach the new target by its own name.
		if now, err := namesOf(a.path); err == nil && now.target() != a.target() {
			noWait, cancel := context.WithCancel(ctx)
			cancel()
			if b, err := hold(noWait, now.target(), t); err == nil {
				b.close()
			}
		}
		a.close()
	}), nil
}

func hold(ctx context.Context, path string, t Token) (held *access, err error) {
	err = withFile(ctx, path, t, func(a *access) error {
		if err := a.enter(ctx, syscall.LOCK_EX); err != nil {
			a.close()
			return err
		}
		held = a
		return nil
	})
	return held, err
}

// withFile calls attempt, and again after each errAgain.
func withFile(ctx context.Context, path string, t Token, attempt func(*access) error) error {
	err := t.validate()
	for err == nil {
		var n fileNames
		if n, err = namesOf(path); err != nil {
			break
		}
		if err = attempt(&access{fileNames: n, token: t}); !errors.Is(err, errAgain) {
			break
		}
		err = awaitPoll(ctx)
	}
	if _, refused := errors.AsType[*RefusedError](err); err == nil || refused {
		return err
	}
	return fmt.Errorf("guard %s: %w", path, err)
}
