//go:build unix

package fenceposttest

import "syscall"

// ownSession lets the node clean up after the test's process group is killed.
func ownSession() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
