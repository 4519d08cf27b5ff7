package backup

import "syscall"

// DiskFree returns how many bytes an unprivileged process may still write to the file system that holds dir. known
// is false if that can't be determined.
func DiskFree(dir string) (bytes uint64, known bool) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil || s.Bsize <= 0 {
		return 0, false
	}
	return s.Bavail * uint64(s.Bsize), true
}
