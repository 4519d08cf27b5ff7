package storage

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestP9_ReadingBeyondTheEndOfAMappedFileIsDamage(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "raft.db"))
	must(t, err)
	defer f.Close()
	mapped, err := syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_READ, syscall.MAP_SHARED)
	must(t, err)
	defer syscall.Munmap(mapped)
	wantError(t, catchPanic(func() error { return syscall.Errno(mapped[0]) }), "is damaged")
}
