//go:build !unix

package fenceposttest

import "syscall"

// ownSession returns nil, because only Unix can start a process in a session of its own.
func ownSession() *syscall.SysProcAttr { return nil }
