// Package filelock releases the locks on a data directory.
package filelock

import "os"

// Close unlocks a file, and closes it. Closing alone would keep the lock while a child process,
// which any goroutine may be starting, still has a copy of the descriptor.
func Close(f *os.File) error {
	unlock(f)
	return f.Close()
}
