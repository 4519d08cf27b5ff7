package demo

import (
	"context"
	"errors"
	"syscall"
)

// On Unix, these functions give a child process its own process group, pause it with a signal, and wake it. Windows has
// no such signals, so the demo can't pause worker A there.

func ownGroup() *syscall.SysProcAttr      { return nil }
func (*child) stop(context.Context) error { return errors.ErrUnsupported }
func (*child) wake() error                { return errors.ErrUnsupported }
