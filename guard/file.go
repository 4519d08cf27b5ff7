//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// lockPoll is how often a lock is tried that somebody else has.
const lockPoll = 5 * time.Millisecond

// WriteFile replaces a file, or changes nothing. A *RefusedError says that a newer token was
// accepted before. The watermark is in path.fence, beside the file.
//
// The file gets exactly these permissions. If path is a link, the file that it leads to is
// replaced.
//
// It protects against processes on the same machine that write with this function, too. On a
// network file system, locks and renames of several machines are not reliable: there, the
// token protects nothing.
func WriteFile(ctx context.Context, path string, data []byte, perm os.FileMode, t Token) error {
	path, err := resolved(path)
	if err != nil {
		return err
	}
	release, err := Hold(ctx, path, t)
	if err != nil {
		return err
	}
	defer release()
	return replace(path, data, perm)
}

// resolved is the one name of a file that may have several.
func resolved(path string) (string, error) {
	real, err := filepath.EvalSymlinks(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return real, err
	}
	dir, name := filepath.Split(path)
	dir, err = filepath.EvalSymlinks(dir + ".")
	if target, notLink := os.Readlink(path); err == nil && notLink == nil { // to a file that does not exist yet
		if !filepath.IsAbs(target) {
			target = dir + "/" + target
		}
		return resolved(target) // EvalSymlinks has refused cycles
	}
	return filepath.Join(dir, name), err
}

// Hold is for changes of any other kind to what path names: a directory, a device. Until
// release is called, nobody else can Hold it; afterwards, nobody with an older token can.
func Hold(ctx context.Context, path string, t Token) (release func(), err error) {
	if err := t.validate(); err != nil {
		return nil, fmt.Errorf("guard %s: %w", path, err)
	}
	path, err = resolved(path)
	if err != nil {
		return nil, fmt.Errorf("guard %s: %w", path, err)
	}
	lock, err := lockFile(ctx, path+".lock")
	if err != nil {
		return nil, fmt.Errorf("guard %s: %w", path, err)
	}
	if err := raise(path, t); err != nil {
		lock.Close()
		return nil, err
	}
	return func() { lock.Close() }, nil
}

// raise accepts the token, or refuses it. The caller has the lock.
func raise(path string, t Token) error {
	var accepted Token
	text, err := os.ReadFile(path + ".fence")
	if err == nil {
		err = json.Unmarshal(text, &accepted)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read which token %s has accepted: %w", path, err)
	}
	if accepted == t {
		return nil
	}
	if err := check(path, accepted, t); err != nil {
		return err
	}
	if text, err = json.Marshal(t); err != nil {
		return err
	}
	return replace(path+".fence", text, 0o644) // is on the disk before the change begins
}

// lockFile waits for the lock of a file. Closing the file gives it back.
func lockFile(ctx context.Context, path string) (*os.File, error) {
	for {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o644) // other users may only read it
		if err != nil {
			return nil, err
		}
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil && isAt(f, path) {
			return f, nil
		}
		f.Close()
		if err != nil && !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(lockPoll):
		}
	}
}

// isAt is false if somebody has removed the file while we waited for its lock.
func isAt(f *os.File, path string) bool {
	own, err := f.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(path)
	return err == nil && os.SameFile(own, there)
}

// replace leaves either the old or the new contents, also after a power failure.
func replace(path string, data []byte, perm os.FileMode) error {
	dir, name := filepath.Split(path)
	if dir == "" {
		dir = "."
	}
	f, err := os.CreateTemp(dir, "."+name+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails after the rename
	_, err = f.Write(data)
	if err = errors.Join(err, f.Chmod(perm), f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Files is Require for a service that can't compare tokens itself. It remembers the greatest
// token of each resource in a directory, and answers 412 to older ones. resource tells what a
// request changes. While next serves a request, others for the same resource wait, so give the
// server a ReadTimeout. All instances of the service have to use the same directory on the same
// machine.
func Files(dir string, resource func(*http.Request) string, next http.Handler) http.Handler {
	return Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t, _ := FromContext(r.Context())
		release, err := Hold(r.Context(), filepath.Join(dir, fileName(resource(r))), t)
		if err != nil {
			slog.WarnContext(r.Context(), "a change was refused", "error", err)
			WriteError(w, err)
			return
		}
		defer release()
		next.ServeHTTP(w, r)
	}))
}

// fileName is a name for any resource. Long ones are shortened to a hash.
func fileName(resource string) string {
	name := "=" + url.QueryEscape(resource)
	if len(name) > 200 {
		name = fmt.Sprintf("=%x", sha256.Sum256([]byte(resource)))
	}
	return name
}
