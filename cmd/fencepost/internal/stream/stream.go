// Package stream handles the inputs and outputs that a command line names: files, pipes, and "-" for stdin or stdout.
// It has nothing to do with the API's streams.
package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
)

// Stdio in place of a file name means standard input or output.
const Stdio = "-"

// RefersTo reports whether path is a name for stream, which is stdin or stdout. That is so if path is "-", or leads to
// the same file as stream, as /dev/stdout does for stdout.
func RefersTo(path string, stream any) bool {
	if path == Stdio {
		return true
	}
	f, isFile := stream.(*os.File)
	if !isFile {
		return false
	}
	streamInfo, err := f.Stat()
	pathInfo, pathErr := os.Stat(path)
	return err == nil && pathErr == nil && os.SameFile(streamInfo, pathInfo)
}

// Interruptible calls do and returns its result, but returns an error as soon as ctx is done, even if do is blocked
// on a pipe. Such I/O can't be cancelled, so its goroutine may remain until the process exits.
func Interruptible[T any](ctx context.Context, do func() (T, error)) (zero T, err error) {
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = do()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return zero, fmt.Errorf("interrupted: %w", context.Cause(ctx))
	}
}

// Input opens the files that a subcommand reads.
type Input struct {
	Stdin         io.Reader
	StdinConsumed bool // "--config -" has already consumed Stdin, so Open refuses "-"
}

// Open opens a file, a pipe or, for "-", standard input.
func (i Input) Open(ctx context.Context, path string) (io.ReadCloser, error) {
	if path != Stdio {
		return Interruptible(ctx, func() (io.ReadCloser, error) { return os.Open(path) }) // opening a named pipe can block
	}
	if i.StdinConsumed {
		return nil, exit.UsageError(errors.New("--config has already read standard input: give one of the two as a file"))
	}
	return io.NopCloser(i.Stdin), nil
}

// MaxInputBytes bounds input that is read into memory. It is far above any valid configuration.
const MaxInputBytes = 16 << 20

// Read returns the whole content of path, or of stdin for "-". It fails if there are more than MaxInputBytes.
func (i Input) Read(ctx context.Context, path string) ([]byte, error) {
	return i.ReadAtMost(ctx, path, MaxInputBytes)
}

// ReadAtMost is like Read, but fails if there are more than limit bytes.
func (i Input) ReadAtMost(ctx context.Context, path string, limit int) ([]byte, error) {
	in, err := i.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	// Read one byte more than the limit, to notice an input that exceeds it.
	b, err := Interruptible(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, int64(limit)+1)) })
	if len(b) > limit {
		return nil, fmt.Errorf("%s is too large: it has %s, and the limit is %s", InputName(path), i.sizeOf(path, limit), display.Bytes(uint64(limit)))
	}
	return b, err
}

// sizeOf describes the size of an input that exceeds limit, for an error message. A pipe has no known size and may
// never end, so for a pipe the result is only "more than limit bytes".
func (i Input) sizeOf(path string, limit int) string {
	info, err := os.Stat(path)
	if path == Stdio {
		err = errors.ErrUnsupported // the size is unknown, unless stdin turns out to be a file
		if file, ok := i.Stdin.(*os.File); ok {
			info, err = file.Stat()
		}
	}
	if err != nil || info.Size() <= int64(limit) { // a pipe reports a size too, but not that of its whole input
		return fmt.Sprintf("more than %d bytes", limit)
	}
	return fmt.Sprintf("%d bytes", info.Size())
}

// InputName returns the name of an input for use in messages.
func InputName(path string) string {
	if path == Stdio {
		return "standard input"
	}
	return path
}

// IsTerminal reports whether stream, such as stdin or stdout, is this process's controlling terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && isTerminal(f.Fd())
}
