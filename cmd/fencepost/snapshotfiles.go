package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/cluster/datadir"
	"fencepost/fsm"
)

// saveBackup replaces a regular file atomically, and writes into anything else.
func (e *environment) saveBackup(ctx context.Context, c *client.Client, path string) (*fsm.Backup, error) {
	if path == "" {
		return nil, usageError(errors.New("the file name is empty: name a file, or - for standard output"))
	}
	if namesStream(path, e.stdout) {
		return e.streamBackup(ctx, c, e.stdout)
	}
	descriptor := strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/self/fd/")
	if info, err := os.Stat(path); err != nil || info.Mode().IsRegular() && !descriptor {
		return e.replaceWithBackup(ctx, c, path)
	}
	f, err := interruptible(ctx, func() (*os.File, error) { return os.OpenFile(path, os.O_WRONLY|os.O_TRUNC|syscall.O_NOCTTY, 0) })
	if err != nil {
		return nil, err
	}
	b, err := e.streamBackup(ctx, c, f)
	return b, errors.Join(err, f.Close())
}

func (e *environment) streamBackup(ctx context.Context, c *client.Client, to io.Writer) (*fsm.Backup, error) {
	if isTerminal(to) {
		return nil, usageError(errors.New("a backup is binary, and the output is a terminal: redirect it, or name a file"))
	}
	return e.download(ctx, c, to, "what was written can't be restored")
}

func (e *environment) replaceWithBackup(ctx context.Context, c *client.Client, path string) (*fsm.Backup, error) {
	f, err := datadir.NewReplacement(path)
	if err != nil {
		return nil, err
	}
	defer f.Discard()
	b, err := e.download(ctx, c, f, "is not kept")
	if err != nil {
		return nil, err
	}
	if err := f.KeepAccess(); err != nil { // no reason to go without a backup
		e.warn("%v; only its owner can read the new backup", err)
	}
	if info, err := f.Stat(); err == nil && info.Mode().Perm()&0o004 != 0 {
		e.warn("%s keeps its mode %o, so all users can read the values in it", path, info.Mode().Perm())
	}
	return b, f.Commit()
}

// download copies a backup and checks it on the way. ifCut completes the error message.
func (e *environment) download(ctx context.Context, c *client.Client, to io.Writer, ifCut string) (*fsm.Backup, error) {
	request, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(e.timeout, cancel)
	defer stalled.Stop()
	b, err := c.Backup(request)
	if err != nil {
		return nil, err
	}
	defer b.Close()
	p := newProgress(e.stderr, "received", 0)
	defer p.stop()
	// The timer stops while we write: a slow reader of the pipe is not a silent node.
	whole, err := checkAndCopy(ctx, p.reader(b, func() { stalled.Stop() }), to, func() { stalled.Reset(e.timeout) })
	if err != nil {
		return nil, fmt.Errorf("the backup by %s at index %d is incomplete, and %s: %w", b.Node, b.Index, ifCut, err)
	}
	return whole, nil
}

// checkAndCopy reads a backup to its end, and calls wrote after each piece that it has copied.
func checkAndCopy(ctx context.Context, from io.Reader, to io.Writer, wrote func()) (*fsm.Backup, error) {
	return interruptible(ctx, func() (*fsm.Backup, error) {
		w := &observedWriter{to: to, wrote: wrote}
		b, err := fsm.ReadBackup(io.TeeReader(from, w), nil)
		if w.err != nil { // ReadBackup would call that damage
			return nil, w.err
		}
		return b, err
	})
}

// observedWriter remembers its first error.
type observedWriter struct {
	to    io.Writer
	wrote func()
	err   error
}

func (w *observedWriter) Write(b []byte) (n int, err error) {
	if w.err == nil {
		n, w.err = w.to.Write(b)
		w.wrote()
	}
	return n, w.err
}

// checkBackup reads the backup in, which was opened from path, and copies it to spool.
func (e *environment) checkBackup(ctx context.Context, path string, in io.Reader, spool io.Writer) (*fsm.Backup, error) {
	if f, ok := e.stdin.(*os.File); ok && path == stdio && isTerminal(f) {
		return nil, usageError(errors.New("standard input is a terminal: pipe a backup into the command, or name a file"))
	}
	_, size := asRegularFile(in)
	p := newProgress(e.stderr, "checked", size)
	defer p.stop()
	b, err := checkAndCopy(ctx, p.reader(in, func() {}), spool, func() {})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", inputName(path), err)
	}
	return b, nil
}

// asRegularFile returns nil for a stream.
func asRegularFile(in io.Reader) (f *os.File, size int64) {
	if f, ok := in.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return f, info.Size()
		}
	}
	return nil, 0
}

// openBackup checks a backup, and returns a file from which each attempt to restore can
// read it again. A stream is copied to a temporary file. The caller closes the file.
func (e *environment) openBackup(ctx context.Context, path string) (*os.File, *fsm.Backup, error) {
	in, err := e.openInput(ctx, path)
	if err != nil {
		return nil, nil, err
	}
	spool := io.Discard
	f, _ := asRegularFile(in)
	if f == nil {
		defer in.Close()
		if f, err = os.CreateTemp("", "fencepost-restore-"); err != nil {
			return nil, nil, fmt.Errorf("make a temporary copy of the backup (TMPDIR says where): %w", err)
		}
		os.Remove(f.Name()) // so that not even kill -9 leaves the values behind
		spool = f
	}
	b, err := e.checkBackup(ctx, path, in, spool)
	if err != nil {
		f.Close()
		return nil, nil, err
	}
	return f, b, nil
}
