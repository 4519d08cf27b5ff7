package filelock

import "os"

// Only clients run on Windows, so no data directory is ever locked.
func unlock(*os.File) {}
