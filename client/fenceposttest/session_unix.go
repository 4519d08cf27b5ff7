//go:build unix

package fenceposttest

import "syscall"

// ownSession returns attributes that start the node's process in its own Unix session. If the test's process group is
// killed, the node then survives long enough to remove its data directory and exit.
func ownSession() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
