package datadir

import (
	"errors"
	"io/fs"
	"os"
)

// These are stubs for the declarations in system_unix.go, so that the program compiles on Windows, where only its
// client commands work. Lock fails, so no data directory is ever opened.

const NoFollow = 0

func Lock(*os.File, LockMode) error        { return errors.ErrUnsupported }
func StatOf(fs.FileInfo) Stat              { return Stat{} }
func MaxOpenFiles() (n uint64, known bool) { return 0, false }
