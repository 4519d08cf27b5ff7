package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"unsafe"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// unflushed is how many pages of a file a loss of power would take: cachestat(2) counts
// those that the kernel has not written yet.
func unflushed(t *testing.T, path string) uint64 {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const cachestat = 451 // on all architectures
	var all struct{ offset, length uint64 }
	var got struct{ cached, dirty, writeback, evicted, recentlyEvicted uint64 }
	_, _, errno := syscall.Syscall6(cachestat, f.Fd(), uintptr(unsafe.Pointer(&all)), uintptr(unsafe.Pointer(&got)), 0, 0, 0)
	if errors.Is(errno, syscall.ENOSYS) || errors.Is(errno, syscall.EOPNOTSUPP) || errors.Is(errno, syscall.EPERM) {
		t.Skipf("cachestat: %v", errno)
	}
	if errno != 0 {
		t.Fatalf("cachestat: %v", errno)
	}
	return got.dirty + got.writeback
}

// Once a snapshot is closed, Raft cuts off the log that it replaces: all of its files are
// on the disk by then.
func TestP9_ASnapshotIsFlushed(t *testing.T) {
	dir := t.TempDir()
	probe := filepath.Join(dir, "probe")
	if err := os.WriteFile(probe, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if unflushed(t, probe) == 0 {
		t.Skip("the kernel does not count what this file system has to write")
	}
	s, err := openSnapshots(dir, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	_, transport := raft.NewInmemTransport("x")
	sink, err := s.Create(1, 7, 1, raft.Configuration{}, 1, transport)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sink.Write([]byte("state")); err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	files := 0
	err = filepath.WalkDir(filepath.Join(dir, "snapshots"), func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files++
			if n := unflushed(t, path); n > 0 {
				t.Errorf("%s: %d pages are not on the disk", filepath.Base(path), n)
			}
		}
		return err
	})
	if err != nil || files != 3 {
		t.Errorf("%d files of a snapshot, want 3; %v", files, err)
	}
}

// Nothing can interrupt a flush, so there is never much to flush at once: neither a stop
// nor a write to the log waits for a whole snapshot to get to the disk.
func TestP9_ASnapshotIsFlushedStepByStep(t *testing.T) {
	dir := t.TempDir()
	s, err := openSnapshots(dir, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	_, transport := raft.NewInmemTransport("x")
	sink, err := s.Create(1, 7, 1, raft.Configuration{}, 1, transport)
	if err != nil {
		t.Fatal(err)
	}
	defer sink.Cancel()
	state := one(t, dir, "snapshots/*/state.bin")
	for mib := range 32 {
		if _, err := sink.Write(make([]byte, 1<<20)); err != nil {
			t.Fatal(err)
		}
		if n := unflushed(t, state) * uint64(os.Getpagesize()); n > snapshotFlushBytes {
			t.Fatalf("after %d MiB, %d bytes are not on the disk, want at most %d", mib+1, n, snapshotFlushBytes)
		}
	}
}

func TestP9_AJournalFileAsksTheKernelToFlush(t *testing.T) {
	f, err := os.OpenFile(os.DevNull, os.O_RDWR, 0) // which cannot be flushed
	must(t, err)
	defer f.Close()
	wantError(t, diskFile{f}.Sync(), syscall.EINVAL.Error())
}

func TestP9_AJournalFileWhoseNameCannotBeFlushedIsNotUsed(t *testing.T) {
	path := t.TempDir()
	dir, err := holdDir(path)
	must(t, err)
	defer dir.close()
	must(t, dir.entries.Close())
	files := journalDir{path: path, dir: dir}
	_, err = files.make(0)
	wantError(t, err, "sync")
	if _, err := os.Stat(files.file(0)); err == nil {
		t.Error("the file was left behind")
	}
}
