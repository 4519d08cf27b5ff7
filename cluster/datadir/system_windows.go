package datadir

import (
	"errors"
	"io/fs"
	"os"
)

// Only clients run on Windows. Lock fails, so no data directory is ever opened.

const NoFollow = 0

func Lock(*os.File, LockMode) error        { return errors.ErrUnsupported }
func StatOf(fs.FileInfo) Stat              { return Stat{} }
func MaxOpenFiles() (n uint64, known bool) { return 0, false }
