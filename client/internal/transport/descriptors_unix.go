//go:build unix

package transport

import "syscall"

// descriptorLimit returns how many file descriptors the process may have open.
func descriptorLimit() (limit uint64, known bool) {
	var limits syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limits)
	return uint64(limits.Cur), err == nil
}
