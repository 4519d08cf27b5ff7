// Package backupfile does the file handling of 'fencepost snapshot'. It downloads backups from a cluster, verifies
// them, and uploads them for a restore. A backup may be in a file, a pipe, or stdin or stdout.
package backupfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/cluster/datadir"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// Files holds the input, output and settings with which backups are saved and read.
type Files struct {
	Input          stream.Input  // opens a path for reading, or stdin for "-"
	Stdout, Stderr io.Writer     // progress is printed to Stderr
	Timeout        time.Duration // how long a node may be unresponsive
	Warn           func(format string, args ...any)

	AtTerminal bool // a user is there, who can correct a file's name or answer a question
	// ConfirmReplacing asks that user whether a save may replace old, the backup at path. If it is nil, a save may.
	ConfirmReplacing func(ctx context.Context, path string, old *fsmpb.BackupHeader) bool
}

// Save downloads a backup to path, and verifies it on the way. If path is a regular file or doesn't exist, Save
// replaces or creates it atomically. It writes directly into anything else, such as stdout, a pipe, a device or
// /dev/fd/N. The *fsm.Backup that it returns is a summary, with the backup's header and size.
func (files Files) Save(ctx context.Context, c *client.Client, path string) (*fsm.Backup, error) {
	if path == "" {
		return nil, exit.UsageError(errors.New("the file name is empty: name a file, or - for standard output"))
	}
	if stream.RefersTo(path, files.Stdout) { // path is "-", or another name of stdout
		return files.streamBackup(ctx, c, files.Stdout)
	}
	// The name of an open descriptor is never replaced, even if it leads to a regular file.
	namesDescriptor := strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/self/fd/")
	if info, err := os.Stat(path); err != nil || info.Mode().IsRegular() && !namesDescriptor {
		return files.replaceWithBackup(ctx, c, path)
	}
	// Opening a named pipe can block. Interruptible returns as soon as ctx is done, even then.
	f, err := stream.Interruptible(ctx, func() (*os.File, error) { return os.OpenFile(path, os.O_WRONLY|os.O_TRUNC|syscall.O_NOCTTY, 0) })
	if err != nil {
		return nil, err
	}
	b, err := files.streamBackup(ctx, c, f)
	return b, errors.Join(err, f.Close())
}

// ReportSaved tells the cluster that the backup has been saved, for the metric of the last backup. It does nothing if
// path is /dev/null. The backup is good even if the call fails, so a failure is only a warning.
func (files Files) ReportSaved(ctx context.Context, c *client.Client, path string, b *fsm.Backup) {
	if files.isNullDevice(path) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, files.Timeout)
	defer cancel()
	err := c.BackupSaved(ctx, b.Header.ClusterId, b.Header.Index)
	if err != nil {
		files.Warn("the backup is saved, but the metric of the last backup may not show it: %v", err)
	}
}

func (files Files) isNullDevice(path string) bool {
	if path == stream.Stdio {
		return stream.RefersTo(os.DevNull, files.Stdout)
	}
	null, err := os.Stat(os.DevNull)
	named, namedErr := os.Stat(path)
	return err == nil && namedErr == nil && os.SameFile(null, named)
}

// streamBackup downloads a backup directly into a writer, which must not be a terminal.
func (files Files) streamBackup(ctx context.Context, c *client.Client, to io.Writer) (*fsm.Backup, error) {
	if stream.IsTerminal(to) {
		return nil, exit.UsageError(errors.New("a backup is binary, and the output is a terminal: redirect it, or name a file"))
	}
	return files.download(ctx, c, to, "what was written can't be restored")
}

// replaceWithBackup downloads a backup into a temporary file, and moves that to path once it is complete. The new
// file keeps the owner and mode of the one that it replaces. makeWay decides what becomes of that one.
func (files Files) replaceWithBackup(ctx context.Context, c *client.Client, path string) (*fsm.Backup, error) {
	f, err := datadir.NewReplacement(path)
	if err != nil {
		return nil, err
	}
	defer f.Discard()
	b, err := files.download(ctx, c, f, "is not kept")
	if err != nil {
		return nil, err
	}
	hasMode := runtime.GOOS != "windows" // Windows has no owner and mode to keep
	if hasMode {
		if err := f.KeepAccess(); err != nil { // a failure is not worth losing the backup
			files.Warn("%v; only its owner can read the new backup", err)
		}
	}
	// Flush before the old file is renamed. If the disk turns out to be full, that file then still has its name.
	if err := f.Sync(); err != nil {
		return nil, err
	}
	if err := files.makeWay(ctx, path, b.Header.ClusterId); err != nil {
		return nil, fmt.Errorf("the new backup is not saved: %w", err)
	}
	const readableByAll = 0o004
	if info, err := f.Stat(); hasMode && err == nil && info.Mode().Perm()&readableByAll != 0 {
		files.Warn("%s keeps its mode %o, so all users can read the values in it", path, info.Mode().Perm())
	}
	return b, f.Commit()
}

// download copies a backup from the cluster to a writer, and verifies it on the way. It fails if the node sends
// nothing for files.Timeout. consequence goes into the error for an incomplete backup, and says what becomes of the
// partial output.
func (files Files) download(ctx context.Context, c *client.Client, to io.Writer, consequence string) (*fsm.Backup, error) {
	request, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(files.Timeout, func() { cancel(exit.Timeout(files.Timeout)) })
	defer stalled.Stop()
	b, err := c.Backup(request)
	if err != nil {
		return nil, exit.ExplainTimeout(request, err)
	}
	defer b.Close()
	p := newProgress(files.Stderr, "received", unknownTotal)
	defer p.stop()
	// The timer is stopped during each write, so that a slow reader of our output is not mistaken for an unresponsive
	// node.
	backup, err := checkAndCopy(ctx, io.TeeReader(b, p), func(piece []byte) (int, error) {
		stalled.Stop()
		defer stalled.Reset(files.Timeout)
		return to.Write(piece)
	})
	if err != nil {
		return nil, fmt.Errorf("the backup by %s at index %d is incomplete, and %s: %w", b.Node, b.Index, consequence, exit.ExplainTimeout(request, err))
	}
	return backup, nil
}

// checkAndCopy reads and verifies a whole backup, and passes each piece that it reads to write.
func checkAndCopy(ctx context.Context, from io.Reader, write func([]byte) (int, error)) (*fsm.Backup, error) {
	return stream.Interruptible(ctx, func() (*fsm.Backup, error) {
		w := &observedWriter{write: write}
		b, err := fsm.ReadBackup(io.TeeReader(from, w), nil) // nil: only verify, with no callback for the keys
		if w.err != nil {                                    // ReadBackup would report a failed write as a damaged backup
			return nil, w.err
		}
		return b, err
	})
}

// An observedWriter calls write, and remembers the first error. After that, it writes nothing more.
type observedWriter struct {
	write func([]byte) (int, error)
	err   error
}

func (w *observedWriter) Write(b []byte) (n int, err error) {
	if w.err == nil {
		n, w.err = w.write(b)
	}
	return n, w.err
}

// checkBackup verifies the backup that it reads from in, and copies it to the writer spool, which may be io.Discard.
// path is where in was opened from.
func (files Files) checkBackup(ctx context.Context, path string, in io.Reader, spool io.Writer) (*fsm.Backup, error) {
	if path == stream.Stdio && stream.IsTerminal(files.Input.Stdin) {
		return nil, exit.UsageError(errors.New("standard input is a terminal: pipe a backup into the command, or name a file"))
	}
	_, size := asRegularFile(in)
	p := newProgress(files.Stderr, "checked", size)
	b, err := checkAndCopy(ctx, io.TeeReader(in, p), spool.Write)
	p.stop()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", stream.InputName(path), err)
	}
	reportMigration(files.Stderr, b.Migration)
	return b, nil
}

// Check reads and verifies the whole backup at path.
func (files Files) Check(ctx context.Context, path string) (*fsm.Backup, error) {
	in, err := files.Input.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return files.checkBackup(ctx, path, in, io.Discard)
}

// asRegularFile returns in as a file, with its size. It returns nil and 0 if in is not a regular file.
func asRegularFile(in io.Reader) (f *os.File, size int64) {
	if f, ok := in.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return f, info.Size()
		}
	}
	return nil, 0
}

// reportMigration prints what a restore will change in a backup from before version 0.1.0. m is nil for newer
// backups.
func reportMigration(w io.Writer, m *fsm.Migration) {
	if m == nil {
		return
	}
	fmt.Fprintln(w, "This backup is from before 0.1.0. Its keys are restored as open keys: any lease can change them.")
	if len(m.Renamed) > 0 {
		fmt.Fprintln(w, "A name can no longer begin or end with a space, so a restore renames these keys:")
	}
	for _, r := range m.Renamed {
		fmt.Fprintf(w, "  %q becomes %q\n", r.From, r.To)
	}
}

// A Checked is a verified backup whose content can be read repeatedly, once for each attempt to restore it.
type Checked struct {
	*fsm.Backup
	content spool // the backup's own file, or a temporary copy
}

// Open verifies the backup at path, for a restore. Input that can be read only once, such as a pipe, is copied to a
// spool: a temporary file or, failing that, memory. The caller must close the result.
func (files Files) Open(ctx context.Context, path string) (*Checked, error) {
	in, err := files.Input.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	b, copyTo := new(Checked), io.Discard
	if f, _ := asRegularFile(in); f != nil {
		b.content = &fileSpool{File: f} // a regular file can be read again, so it needs no copy
	} else {
		defer in.Close()
		b.content = files.newSpool()
		copyTo = b.content
	}
	if b.Backup, err = files.checkBackup(ctx, path, in, copyTo); err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// Close closes the backup's file, and removes the temporary copy if there is one.
func (b *Checked) Close() { b.content.Close() }

// Restore uploads the backup to a cluster, and prints its progress to stderr.
func (b *Checked) Restore(ctx context.Context, c *client.Client, o client.RestoreOptions, stderr io.Writer) (*wire.Restored, error) {
	p := newProgress(stderr, "sent", b.Bytes)
	defer p.stop()
	return c.Restore(ctx, b.Bytes, func() (io.ReadCloser, error) {
		p.transferred.Store(0) // each attempt starts from the beginning
		return io.NopCloser(io.TeeReader(b.content.reader(b.Bytes), p)), nil
	}, o)
}
