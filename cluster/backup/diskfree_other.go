//go:build !linux

package backup

// DiskFree always reports that the free disk space is unknown: it is implemented only for Linux.
func DiskFree(string) (bytes uint64, known bool) { return 0, false }
