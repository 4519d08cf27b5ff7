package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// In each case, the node's files were made before, and are reached through a mount or a link.
func TestMountsAndLinksAreNoLostFiles(t *testing.T) {
	onSmallDisk(t, 160, func(t *testing.T, dir string) {
		for name, lead := range map[string]func(t *testing.T, from, to string) error{
			"link": func(_ *testing.T, from, to string) error { return errors.Join(os.Remove(from), os.Symlink(to, from)) },
			"bind": func(_ *testing.T, from, to string) error { return syscall.Mount(to, from, "", syscall.MS_BIND, "") },
			"overlay": func(t *testing.T, from, to string) error {
				upper, work := filepath.Join(dir, "upper"), filepath.Join(dir, "work") // on another file system than the lower one
				if err := errors.Join(os.Mkdir(upper, 0o700), os.Mkdir(work, 0o700)); err != nil {
					return err
				}
				if err := syscall.Mount("overlay", from, "overlay", 0, "lowerdir="+to+",upperdir="+upper+",workdir="+work); err != nil {
					t.Skipf("no overlay here: %v", err)
				}
				return nil
			},
		} {
			t.Run(name, func(t *testing.T) {
				made, seen := t.TempDir(), t.TempDir()
				before, err := openStore(t, made)
				if err != nil {
					t.Fatal(err)
				}
				if err := errors.Join(before.Close(), os.WriteFile(filepath.Join(made, "node.json"), []byte("{}"), 0o600), lead(t, seen, made)); err != nil {
					t.Fatal(err)
				}
				defer syscall.Unmount(seen, syscall.MNT_DETACH) // fails for a link
				s, err := openStore(t, seen)
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close()

				if files, snapshotLost := s.Missing(); len(files) > 0 || snapshotLost {
					t.Errorf("it misses %q, and the snapshot: %t", files, snapshotLost)
				}
				if err := os.Remove(filepath.Join(seen, "raft.db")); err != nil {
					t.Fatal(err)
				}
				if files, _ := s.Missing(); len(files) != 1 {
					t.Errorf("without raft.db, it misses %q", files)
				}
			})
		}
	})
}
