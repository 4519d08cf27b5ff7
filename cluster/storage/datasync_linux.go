package storage

import (
	"os"
	"syscall"
)

// dataSync waits until what was written to the file is on the disk.
func dataSync(f *os.File) error {
	for {
		if err := syscall.Fdatasync(int(f.Fd())); err != syscall.EINTR {
			return err
		}
	}
}

// openDirect opens a file for writes that bypass the page cache. It returns nil if that is not possible.
func openDirect(path string) *os.File {
	f, err := os.OpenFile(path, os.O_WRONLY|syscall.O_DIRECT, 0)
	if err != nil {
		return nil
	}
	return f
}
