//go:build !linux

package nodes

import "syscall"

// DieWithParent does nothing: only Linux can kill a child when its parent ends.
func DieWithParent(*syscall.SysProcAttr) {}

func stopped(int) bool { return true }
