package storage

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

func madeDiskFile(t *testing.T) *diskFile {
	t.Helper()
	made, err := journalDir{path: t.TempDir(), progress: func() {}}.make(0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := made.Close(); err != nil {
			t.Error(err)
		}
	})
	return made.(*diskFile)
}

func madeDirectFile(t *testing.T) *diskFile {
	t.Helper()
	f := madeDiskFile(t)
	if f.direct == nil {
		t.Skipf("%s has no direct I/O", filepath.Dir(f.cached.Name()))
	}
	return f
}

// checkWrites reads the whole file after each write, so that the cache has the pages which the next one replaces.
func checkWrites(t *testing.T, f *diskFile) {
	t.Helper()
	want := make([]byte, journalBytes)
	for _, w := range []struct{ at, length int }{
		{0, journalPage},
		{journalPage, directBytes},
		{2 * journalPage, 2*directBytes + journalPage},
		{journalPage + 1, 100}, // these two leave dirty pages in the cache
		{0, journalPage + 512},
		{0, 2 * journalPage},
		{journalBytes - journalPage, journalPage},
	} {
		data := make([]byte, w.length+1)[1:] // at an odd address
		rand.Read(data)
		copy(want[w.at:], data)
		if n, err := f.WriteAt(data, int64(w.at)); n != w.length || err != nil {
			t.Fatalf("%+v: wrote %d bytes: %v", w, n, err)
		}
		got := make([]byte, journalBytes)
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%+v: the file has other bytes than were written (%v)", w, err)
		}
	}
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(f.cached.Name()); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the file has %d bytes, and not those that were written (%v)", len(got), err)
	}
}

func TestReadsSeeDirectWrites(t *testing.T) {
	f := madeDirectFile(t)
	checkWrites(t, f)
	if f.direct == nil {
		t.Error("a direct write was refused")
	}
}

func TestWritesWithoutDirectIO(t *testing.T) {
	f := madeDiskFile(t)
	f.closeDirect()
	checkWrites(t, f)
}

// The stand-in for such a file system is a file of procfs, which refuses text with the same error.
func TestARefusedDirectWriteGoesThroughTheCache(t *testing.T) {
	refusing, err := os.OpenFile("/proc/self/oom_score_adj", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	if _, err := refusing.WriteAt([]byte("no number"), 0); !errors.Is(err, syscall.EINVAL) {
		t.Skipf("the stand-in answers %v", err)
	}
	f := madeDiskFile(t)
	f.closeDirect()
	f.direct = refusing

	page := bytes.Repeat([]byte("x"), journalPage)
	if n, err := f.WriteAt(page, 0); n != journalPage || err != nil {
		t.Fatalf("wrote %d bytes: %v", n, err)
	}
	got := make([]byte, journalPage)
	if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, page) {
		t.Errorf("the page is not in the file (%v)", err)
	}
	if f.direct != nil {
		t.Error("the next write would be refused again")
	}
}

// After any other error nobody knows what the disk has, so a second attempt must not hide it.
func TestAFailedDirectWriteIsReported(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	f := madeDiskFile(t)
	f.closeDirect()
	f.direct = full
	if _, err := f.WriteAt(make([]byte, journalPage), 0); !isFull(err) {
		t.Errorf("got %v, want a full disk", err)
	}
}

// A follower that catches up makes the kernel read ahead, into the pages that are being written.
func TestReadAheadKeepsNoOldPages(t *testing.T) {
	const pages = 512
	f := madeDirectFile(t)
	pageOf := func(i int64) []byte { return bytes.Repeat([]byte{byte(i%255 + 1)}, journalPage) }
	var written atomic.Int64
	var reader sync.WaitGroup
	reader.Go(func() {
		got := make([]byte, journalPage)
		for next := int64(0); next < pages; {
			isWritten := next < written.Load()
			if _, err := f.ReadAt(got, next*journalPage); err != nil {
				t.Error(err)
				return
			}
			if !isWritten {
				continue
			}
			if !bytes.Equal(got, pageOf(next)) {
				t.Errorf("page %d is out of date", next)
				return
			}
			next++
		}
	})
	for i := range int64(pages) {
		if _, err := f.WriteAt(pageOf(i), i*journalPage); err != nil {
			t.Error(err)
		}
		written.Add(1)
	}
	reader.Wait()
}

// On a slow disk, the writes of a new file together take longer than the watchdog allows for one.
func TestANewFileReportsItsProgress(t *testing.T) {
	var sizes []int64
	dir := journalDir{path: t.TempDir()}
	dir.progress = func() {
		info, err := os.Stat(dir.file(0))
		if err != nil {
			t.Fatal(err)
		}
		sizes = append(sizes, info.Size())
	}
	f, err := dir.make(0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if len(sizes) != journalBytes/zeroBytes || sizes[0] != zeroBytes {
		t.Errorf("progress at the sizes %v, want it after each write", sizes)
	}
}

// A node keeps only so many file descriptors back from its clients.
func TestAFullFileNeedsOneDescriptor(t *testing.T) {
	var list []byte
	dir := journalDir{
		path: t.TempDir(), flag: os.O_RDWR, progress: func() {},
		get: func([]byte) ([]byte, error) { return list, nil },
		set: func(_, value []byte) error { list = value; return nil },
	}
	j, err := readJournal(dir, journalBytes)
	if err != nil {
		t.Fatal(err)
	}
	defer j.close()
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "full"})
	if err := j.begin(newDisk(hclog.NewNullLogger(), gauge, func(why string) { t.Error(why) })); err != nil {
		t.Fatal(err)
	}
	const filled = 3
	for i := range uint64(filled + 1) {
		if err := j.StoreLog(&raft.Log{Index: i + 1, Data: make([]byte, journalBytes*2/3)}); err != nil {
			t.Fatal(err)
		}
	}
	j.making.Wait()
	if j.active.f.(*diskFile).direct == nil {
		t.Skipf("%s has no direct I/O", dir.path)
	}
	for _, f := range j.list[:filled] {
		if f.f.(*diskFile).direct != nil {
			t.Errorf("file %d is full, and still open for direct writes", f.id)
		}
	}
}
