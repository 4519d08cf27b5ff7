package backupfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAFileThatCannotBeReadIsKept(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "b")
	if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o777), os.WriteFile(path, []byte("old"), 0)); err != nil {
		t.Fatal(err)
	}
	var warning string
	files := Files{Warn: func(format string, args ...any) { warning = fmt.Sprintf(format, args...) }}

	result := make(chan error)
	go func() {
		const nobody = 65534
		runtime.LockOSThread()    // the thread ends with this goroutine
		_ = unix.Setfsuid(nobody) // root could read the file; for other users, this does nothing
		result <- files.makeWay(t.Context(), path, "new")
	}()

	if err := <-result; err != nil {
		t.Fatal(err)
	}
	kept := path + ".unreadable"
	if info, err := os.Stat(kept); err != nil || info.Size() != int64(len("old")) {
		t.Errorf("the file was not kept: %v", err)
	}
	if !strings.Contains(warning, "permission denied") || !strings.HasSuffix(warning, "it is kept as "+kept) {
		t.Errorf("got the warning %q", warning)
	}
}
