package credentials

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

// maxFileBytes has room for a system's whole CA bundle.
const maxFileBytes = 4 << 20

// file is a file that is read again and again, by one goroutine at a time.
type file struct {
	path     string // absolute; "": none
	content  []byte // of the last read
	readOnce bool   // the file is a pipe or a device, so it is read once, and content is reused

	err      error // why its content is not in use
	failedAt time.Time
	logged   bool
}

// newFile makes a path independent of the working directory. It neither follows links nor
// resolves "..": the links may be what changes.
func newFile(path string) (f file, err error) {
	_, statErr := os.Lstat(path)
	switch {
	// A secret that was passed as a path by mistake must not appear in an error. The auth tokens that fencepost
	// generates begin with "fp_".
	case statErr != nil && (strings.HasPrefix(path, "fp_") || strings.Contains(path, "-----BEGIN")):
		return f, errors.New("a token or PEM text was given in place of the path of a file")
	case path == "" || filepath.IsAbs(path):
	case runtime.GOOS == "windows":
		path, err = filepath.Abs(path)
	default:
		var dir string
		dir, err = os.Getwd()
		path = strings.TrimSuffix(dir, "/") + "/" + path
	}
	return file{path: path}, err
}

// read returns the content, without a byte order mark.
func (f *file) read() ([]byte, error) {
	if f.readOnce {
		return f.content, nil
	}
	r, err := os.Open(f.path)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	content, err := io.ReadAll(io.LimitReader(r, maxFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(content) > maxFileBytes {
		size := fmt.Sprintf("more than %d", maxFileBytes) // a pipe does not tell
		if info, err := r.Stat(); err == nil && info.Size() > maxFileBytes {
			size = fmt.Sprint(info.Size())
		}
		return nil, fmt.Errorf("%s is too large: it has %s bytes, and the limit is %d", f.path, size, maxFileBytes)
	}
	info, err := r.Stat()
	// If this is the first read, and the file is a pipe or a device, never read it again.
	f.readOnce = f.content == nil && err == nil && !info.Mode().IsRegular()
	f.content = bytes.TrimPrefix(content, []byte("\ufeff"))
	return f.content, nil
}

// recordResult stores the result of an attempt to load the file. err is nil after a success.
func (f *file) recordResult(err error) {
	if f.err == nil {
		f.failedAt = time.Now()
		f.logged = false
	}
	f.err = err
}
