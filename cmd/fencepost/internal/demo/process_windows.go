package demo

import (
	"context"
	"errors"
	"syscall"
)

// Windows can't stop a process with a signal.

func ownGroup() *syscall.SysProcAttr      { return nil }
func (*child) stop(context.Context) error { return errors.ErrUnsupported }
func (*child) wake() error                { return errors.ErrUnsupported }
