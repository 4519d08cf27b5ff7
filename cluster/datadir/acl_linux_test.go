package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAReplacementKeepsTheACL(t *testing.T) {
	const acl = "\x02\x00\x00\x00" + // version; then tag, rights and id of each entry
		"\x01\x00\x06\x00\xff\xff\xff\xff" + // user::rw-
		"\x02\x00\x04\x00\xfe\xff\x00\x00" + // user:65534:r--
		"\x04\x00\x00\x00\xff\xff\xff\xff" + // group::---
		"\x10\x00\x04\x00\xff\xff\xff\xff" + // mask::r--
		"\x20\x00\x00\x00\xff\xff\xff\xff" // other::---
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setxattr(path, aclAttribute, []byte(acl), 0); err != nil {
		t.Skip("this file system has no ACLs:", err)
	}
	r, err := NewReplacement(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(r.KeepAccess(), r.Commit()); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(acl))
	if _, err := unix.Getxattr(path, aclAttribute, got); err != nil || string(got) != acl {
		t.Errorf("got %x, %v", got, err)
	}
}
