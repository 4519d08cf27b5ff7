//go:build unix

package transport

import "syscall"

func descriptorLimit() (limit uint64, known bool) {
	var limits syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limits)
	return uint64(limits.Cur), err == nil
}
