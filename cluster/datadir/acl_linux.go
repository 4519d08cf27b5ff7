package datadir

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const (
	aclAttribute      = "system.posix_acl_access"
	maxAttributeBytes = 64 << 10 // XATTR_SIZE_MAX
)

// copyACL gives f the POSIX access ACL of the file at the path from. If that file has no ACL, copyACL removes f's.
// It does nothing on a file system without ACLs.
func copyACL(f *os.File, from string) error {
	acl := make([]byte, maxAttributeBytes)
	n, err := unix.Getxattr(from, aclAttribute, acl)
	if err == nil {
		return unix.Fsetxattr(int(f.Fd()), aclAttribute, acl[:n], 0)
	}
	if errors.Is(err, unix.ENODATA) { // the source has no ACL, but f may have inherited one from its directory
		err = unix.Fremovexattr(int(f.Fd()), aclAttribute)
	}
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	return err
}
