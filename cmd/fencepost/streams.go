package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
)

// stdio in place of a file name means standard input or output.
const stdio = "-"

// namesStream says whether path is "-", or another name of the standard stream, such as /dev/stdout.
func namesStream(path string, stream any) bool {
	f, ok := stream.(*os.File)
	if path == stdio || !ok {
		return path == stdio
	}
	own, err := f.Stat()
	named, err2 := os.Stat(path)
	return err == nil && err2 == nil && os.SameFile(own, named)
}

// interruptible returns as soon as ctx ends, even if do is blocked on a pipe. Such I/O
// can't be cancelled, so it is left to end with the process.
func interruptible[T any](ctx context.Context, do func() (T, error)) (none T, err error) {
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
		return none, fmt.Errorf("interrupted: %w", context.Cause(ctx))
	}
}

// openInput opens a file, a pipe or, for "-", standard input.
func (e *environment) openInput(ctx context.Context, path string) (io.ReadCloser, error) {
	if path != stdio {
		return interruptible(ctx, func() (io.ReadCloser, error) { return os.Open(path) })
	}
	if e.started && e.config == stdio {
		return nil, usageError(errors.New("--config has already read standard input: give one of the two as a file"))
	}
	return io.NopCloser(e.stdin), nil
}

// maxInputBytes bounds input that is read into memory. It is far above any valid value or configuration.
const maxInputBytes = 16 << 20

// readInput reads all of what openInput opens.
func (e *environment) readInput(ctx context.Context, path string) ([]byte, error) {
	in, err := e.openInput(ctx, path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	b, err := interruptible(ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, maxInputBytes+1)) })
	if len(b) > maxInputBytes {
		return nil, fmt.Errorf("%s is too large: it has more than %s", inputName(path), byteCount(maxInputBytes))
	}
	return b, err
}

func inputName(path string) string {
	if path == stdio {
		return "standard input"
	}
	return path
}
