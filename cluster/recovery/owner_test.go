package recovery

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fencepost/cluster/datadir"
)

// As on a mounted volume, the directory is root's and the files are the service user's.
func TestRecoveryKeepsOwnerGroupAndMode(t *testing.T) {
	dir := survivor(t)
	uid, gid := os.Geteuid(), os.Getegid()
	if uid == 0 {
		uid, gid = 65534, 65533
	}
	modes := map[string]os.FileMode{"node.json": 0o640, "raft.db": 0o660, "lock": 0o660}
	r, err := Open(dir, Options{})
	if err != nil {
		t.Fatal(err)
	}
	for name, mode := range modes {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.Chown(path, uid, gid), os.Chmod(path, mode))
	}
	if err := errors.Join(err, r.Commit(), r.Close()); err != nil {
		t.Fatal(err)
	}
	modes[reportFile] = 0o600
	for name, mode := range modes {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if got := datadir.StatOf(info); got.UID != uid || got.GID != gid || info.Mode() != mode {
			t.Errorf("%s: got %d:%d %v, want %d:%d %v", name, got.UID, got.GID, info.Mode(), uid, gid, mode)
		}
	}
}
