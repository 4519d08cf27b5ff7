//go:build !unix

package fenceposttest

import "syscall"

func ownSession() *syscall.SysProcAttr { return nil }
