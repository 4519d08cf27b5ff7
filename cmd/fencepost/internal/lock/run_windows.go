package lock

import (
	"context"
	"errors"
)

// Run is not supported on Windows: without process groups and signals, nothing would stop the command in time.
func Run(context.Context, Config) error { return errors.ErrUnsupported }

// RunWatcher does nothing: only on Linux does a job have a watcher.
func RunWatcher() {}
