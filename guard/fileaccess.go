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
	"slices"
	"syscall"
	"time"
)

const (
	// lockPoll is how often a lock is tried that somebody else has.
	lockPoll = 5 * time.Millisecond
	// slowWriter is how long Hold waits for WriteFile before it evicts it.
	slowWriter = 2 * time.Second
)

// errBusy says that somebody has a lock, or that a newer token waits for it.
var errBusy = errors.New("the file is busy")

// An access is one attempt to have a file accept a token. Its slices are parallel to guarded.
type access struct {
	fileNames
	token  Token
	locks  []*os.File
	before []Token // the watermarks that it found
}

// enter waits for the locks, and raises the watermarks or refuses the token. how is flock's.
func (a *access) enter(ctx context.Context, how int) error {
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
		err := a.tryEnter(how)
		if err == nil {
			return a.raise(claims)
		}
		a.close() // nobody waits with a lock, so there is no deadlock
		if !errors.Is(err, errBusy) {
			return err
		}
		if how == syscall.LOCK_EX && time.Since(since) > slowWriter {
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
		for _, c := range claims {
			if err := c.refresh(); err != nil {
				return err
			}
		}
	}
}

func (a *access) tryEnter(how int) error {
	for _, name := range a.guarded {
		lock, err := tryLock(name+lockSuffix, how)
		if err != nil {
			return err
		}
		a.locks = append(a.locks, lock)
	}
	if now, err := namesOf(a.path); err != nil || !slices.Equal(now.guarded, a.guarded) {
		return errAgain
	}
	if err := a.check(); err != nil { // a refused token revokes nothing
		return err
	}
	for i, name := range a.guarded {
		paths, successor, err := rivals(name, a.token)
		if err != nil {
			return err
		}
		if successor { // or a busy former holder could keep the lock from it
			return errBusy
		}
		if err := revoke(paths); err != nil {
			return err
		}
		if !isAt(a.locks[i], name+lockSuffix) { // evictWriters was faster than the revocation
			return errAgain
		}
	}
	return a.check()
}

// evictWriters frees a lock that is only held shared: it revokes all claims, and replaces the lock
// file. Those who were evicted begin again.
func evictWriters(name string) error {
	lock, err := tryLock(name+lockSuffix, syscall.LOCK_SH)
	if err != nil {
		return nil // a Hold can't be evicted
	}
	defer lock.Close()
	if info, err := lock.Stat(); err != nil || info.Size() > 0 { // somebody's data, by the same name
		return err
	}
	nobody := Token{Lease: rand.Text()} // a rival of all, also of others who evict
	c, err := newClaim(name, nobody)
	if err != nil {
		return err
	}
	defer c.close()
	paths, _, err := rivals(name, nobody)
	if err = errors.Join(err, c.fill(nil, 0o644), revoke(paths)); err != nil || !isAt(lock, name+lockSuffix) {
		return err
	}
	return c.commit(name + lockSuffix)
}

// check compares the token with the watermarks.
func (a *access) check() error {
	a.before = nil
	for _, name := range slices.Concat(a.guarded, a.foreign) {
		accepted, err := readWatermark(name)
		if err == nil {
			err = check(name, accepted, a.token)
		}
		if err != nil {
			return err
		}
		a.before = append(a.before, accepted)
	}
	for _, dir := range a.parents() { // other resources, but they may know that the token is stale
		if accepted, err := readWatermark(dir); err == nil && accepted.Lease == a.token.Lease {
			if err := check(dir, accepted, a.token); err != nil {
				return err
			}
		}
	}
	return nil
}

// raise puts the token on the disk, before the change begins.
func (a *access) raise(claims []claim) error {
	for i, name := range a.guarded {
		if a.before[i] != a.token {
			if err := writeWatermark(claims[i], name, a.token); err != nil {
				return err
			}
		}
	}
	return nil
}

// undo puts the watermarks back. The access has exclusive locks, and has changed nothing.
func (a *access) undo() (err error) {
	for i, name := range a.guarded {
		if a.before[i] == (Token{}) {
			err = errors.Join(err, os.Remove(name+fenceSuffix))
		} else if a.before[i] != a.token {
			c, failed := newClaim(name, a.token)
			if failed != nil {
				return failed
			}
			err = errors.Join(err, writeWatermark(c, name, a.before[i]))
			c.close()
		}
	}
	return err
}

func (a *access) close() {
	for _, lock := range a.locks {
		// Closing is not enough while a child process, between fork and exec, shares the file.
		syscall.Flock(int(lock.Fd()), syscall.LOCK_UN)
		lock.Close()
	}
	a.locks = nil
}

// readWatermark is the zero Token if there is none.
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

func writeWatermark(c claim, name string, t Token) error {
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	if err := c.fill(text, 0o644); err != nil {
		return err
	}
	return c.commit(name + fenceSuffix)
}

func tryLock(path string, how int) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o644) // other users may only read it
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
	if err == nil && isAt(f, path) {
		return f, nil
	}
	f.Close()
	if err != nil && !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return nil, errBusy
}

// isAt is false if somebody has removed the file before we had its lock.
func isAt(f *os.File, path string) bool {
	own, err := f.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(path)
	return err == nil && os.SameFile(own, there)
}

func awaitPoll(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(lockPoll):
		return nil
	}
}
