//go:build !linux

package datadir

import "os"

// copyACL does nothing: only Linux exposes ACLs as extended attributes.
func copyACL(*os.File, string) error { return nil }
