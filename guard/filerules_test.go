//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

func fileToken(n uint64) Token { return Token{Lease: "deploy", Number: n} }

func fileMust(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// fileTouch holds a path for a moment.
func fileTouch(t *testing.T, path string, token Token) error {
	release, err := Hold(t.Context(), path, token)
	if err == nil {
		release()
	}
	return err
}

// fileAwaitClaim waits until somebody with this token waits for the file.
func fileAwaitClaim(t *testing.T, path string, number uint64) {
	t.Helper()
	poll.Eventually(t, fmt.Sprintf("token %d waits for %s", number, path), func() bool {
		found, _ := filepath.Glob(fmt.Sprintf("%s.claims/%d-*", path, number))
		return len(found) > 0
	})
}

func TestASwitchedLinkKeepsItsWatermark(t *testing.T) {
	t.Chdir(t.TempDir())
	fileMust(t, os.Mkdir("v1", 0o700), os.Mkdir("v2", 0o700), os.Symlink("v1", "current"), os.Symlink("current", "alias"))
	release, err := Hold(t.Context(), "current", fileToken(20))
	fileMust(t, err, os.Symlink("v2", "next"), os.Rename("next", "current"))
	release()
	for _, name := range []string{"current", "current/", "current/.", "alias", "v1", "v2", "v1/../current", "current/config", "v2/config"} {
		if err := fileTouch(t, name, fileToken(10)); !errors.Is(err, ErrStale) {
			t.Errorf("%s: got %v, want ErrStale", name, err)
		}
	}
	fileMust(t, fileTouch(t, "current/config", Token{"another", 3}), os.Remove("current"))
	if err := fileTouch(t, "current", fileToken(10)); !errors.Is(err, ErrStale) {
		t.Errorf("after the link was removed: got %v, want ErrStale", err)
	}
	t.Chdir("v1")
	if err := fileTouch(t, ".", fileToken(10)); !errors.Is(err, ErrStale) {
		t.Errorf("from inside: got %v, want ErrStale", err)
	}
}

func TestAWaiterFollowsASwitchedLink(t *testing.T) {
	t.Chdir(t.TempDir())
	fileMust(t, os.Symlink("v1", "current"))
	release, err := Hold(t.Context(), "current", fileToken(1))
	fileMust(t, err)
	written := make(chan error)
	go func() { written <- WriteFile(t.Context(), "current", []byte("new"), 0o600, fileToken(2)) }()
	fileAwaitClaim(t, "current", 2)
	fileMust(t, os.Symlink("v2", "next"), os.Rename("next", "current"))
	release()
	fileMust(t, <-written)
	if got, err := os.ReadFile("v2"); string(got) != "new" || exists("v1") {
		t.Errorf("the new target has %q, %v; the old one exists: %t", got, err, exists("v1"))
	}
}

func TestReleasedWatermarksStillCount(t *testing.T) {
	t.Chdir(t.TempDir())
	fileMust(t, os.MkdirAll("dir", 0o700), os.Symlink("file", "link"))
	for path, watermark := range map[string]string{"link": "file.fence", "dir": "dir/..fence"} {
		fileMust(t, os.WriteFile(watermark, []byte(`{"lease":"deploy","token":20}`), 0o600))
		if err := fileTouch(t, path, fileToken(10)); !errors.Is(err, ErrStale) || exists(path+".fence") {
			t.Errorf("%s: got %v, want ErrStale and no second watermark", path, err)
		}
		fileMust(t, fileTouch(t, path, fileToken(20)))
	}
}

func TestWriteFileRefusesWhatItWouldDamage(t *testing.T) {
	t.Chdir(t.TempDir())
	fileMust(t, WriteFile(t.Context(), "report", nil, 0o600, fileToken(20)), WriteFile(t.Context(), "Cargo.lock", nil, 0o600, fileToken(20)),
		syscall.Mkfifo("pipe", 0o600), os.Symlink("loop", "loop"), os.Symlink("missing/file", "astray"), os.WriteFile("blank.fence", []byte("{}"), 0o600))
	for _, name := range []string{"report.fence", "report.lock", "report.claims", "pipe", "loop", "astray", "blank", "", "."} {
		if err := WriteFile(t.Context(), name, nil, 0o600, fileToken(30)); err == nil {
			t.Errorf("%q was written", name)
		}
	}
	if _, err := ReadFile(t.Context(), "report", fileToken(10)); !errors.Is(err, ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
	if left, _ := filepath.Glob("*claims*"); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestReadFileFencesAlsoAMissingFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "report")
	if _, err := ReadFile(t.Context(), path, fileToken(2)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want ErrNotExist", err)
	}
	if err := WriteFile(t.Context(), path, nil, 0o600, fileToken(1)); !errors.Is(err, ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}

func TestABusyFormerHolderGivesWay(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "device")
	release, err := Hold(t.Context(), path, fileToken(1))
	fileMust(t, err)
	successor := make(chan error)
	go func() { successor <- fileTouch(t, path, fileToken(2)) }()
	fileAwaitClaim(t, path, 2)
	release()
	if err := fileTouch(t, path, fileToken(1)); !errors.Is(err, ErrStale) {
		t.Errorf("the former holder got %v, want ErrStale", err)
	}
	fileMust(t, <-successor)
}

func TestAHoldIsNotEvicted(t *testing.T) {
	path := filepath.Join(t.TempDir(), "device")
	release, err := Hold(t.Context(), path, fileToken(1))
	fileMust(t, err, evictWriters(path))
	defer release()
	if _, err := tryLock(path+lockSuffix, syscall.LOCK_SH); !errors.Is(err, errBusy) {
		t.Errorf("got %v, want errBusy", err)
	}
}

func TestADeadWaiterBlocksNobody(t *testing.T) {
	path := filepath.Join(t.TempDir(), "report")
	c, err := newClaim(path, fileToken(9))
	fileMust(t, err)
	defer c.close()
	fileMust(t, os.Chtimes(c.file.Name(), time.Time{}, time.Now().Add(-claimPriorityTime)), WriteFile(t.Context(), path, nil, 0o600, fileToken(1)))
	if exists(path + ".claims") {
		t.Error("its claim was left behind")
	}
}

func TestOneOfManyLeasesGetsANewFile(t *testing.T) {
	t.Parallel()
	for range 10 {
		path := filepath.Join(t.TempDir(), "report")
		errs := make([]error, 4)
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() { errs[i] = WriteFile(t.Context(), path, nil, 0o600, Token{fmt.Sprint(i), 7}) })
		}
		wg.Wait()
		if others := slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, ErrWrongLease) }); len(others) != 1 || others[0] != nil {
			t.Fatalf("beside wrong leases got %v, want one success", others)
		}
	}
}

// A process is stopped at random points of WriteFile, with a new token in each call. Its successor
// gets its turn, and neither the data nor the watermark changes when the process goes on.
func TestAPausedWriterNeitherBlocksNorOverwrites(t *testing.T) {
	const variable, perRound = "FENCEPOST_TEST_PAUSED_WRITER", 1_000_000
	if path := os.Getenv(variable); path != "" {
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			first, _ := strconv.ParseUint(in.Text(), 10, 64)
			fmt.Println("writing")
			var err error
			for n := first; err == nil && n < first+perRound-1; n++ {
				err = WriteFile(t.Context(), path, []byte("old"), 0o600, fileToken(n))
			}
			fmt.Println("stale:", errors.Is(err, ErrStale), err)
		}
		return
	}
	t.Parallel()
	path := filepath.Join(t.TempDir(), "report")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"="+path)
	in, err := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	fileMust(t, err, err2, cmd.Start())
	defer func() { cancel(); cmd.Wait() }()
	said := bufio.NewScanner(out)
	hits := 25 // pauses while it has the lock
	if testing.Short() {
		hits = 5
	}
	for round, locked := uint64(0), 0; locked < hits; round++ {
		fmt.Fprintln(in, round*perRound+1)
		said.Scan()
		time.Sleep(rand.N(5 * time.Millisecond))
		fileMust(t, cmd.Process.Signal(syscall.SIGSTOP))
		_, err := syscall.Wait4(cmd.Process.Pid, nil, syscall.WUNTRACED, nil)
		fileMust(t, err)
		if lock, err := tryLock(path+lockSuffix, syscall.LOCK_EX); err == nil {
			lock.Close()
		} else {
			locked++
		}
		successor := fileToken((round + 1) * perRound)
		if locked == hits {
			release, err := Hold(ctx, path, successor)
			fileMust(t, err)
			release()
		}
		fileMust(t, WriteFile(ctx, path, []byte("new"), 0o600, successor), cmd.Process.Signal(syscall.SIGCONT))
		if said.Scan(); !strings.HasPrefix(said.Text(), "stale: true") {
			t.Fatalf("the former holder says %q", said.Text())
		}
		data, _ := os.ReadFile(path)
		if mark, err := readWatermark(path); string(data) != "new" || mark != successor {
			t.Fatalf("after %s, the file has %q and %s, %v", successor, data, mark, err)
		}
	}
}

// The watermark would store another name, and so refuse even the same token afterwards.
func TestALeaseNameThatIsNotUTF8TakesNoFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "report")
	if err := WriteFile(t.Context(), path, nil, 0o644, Token{Lease: "\xff", Number: 1}); err == nil {
		t.Error("the name was accepted")
	}
	if err := WriteFile(t.Context(), path, nil, 0o644, token(1)); err != nil {
		t.Error(err)
	}
}
