//go:build !linux

package storage

import "os"

// dataSync waits until what was written to the file is on the disk.
func dataSync(f *os.File) error { return f.Sync() }

// openDirect returns nil: only on Linux do writes bypass the page cache.
func openDirect(string) *os.File { return nil }
