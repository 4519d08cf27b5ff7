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
	path    string // absolute; "": none
	content []byte // of the last read
	once    bool   // it is a pipe or a device, which has nothing more to give

	err      error // why its content is not in use
	failedAt time.Time
	logged   bool
}

// newFile makes a path independent of the working directory. It neither follows links nor
// resolves "..": the links may be what changes.
func newFile(path string) (f file, err error) {
	_, missing := os.Lstat(path)
	switch {
	case missing != nil && (strings.HasPrefix(path, "fp_") || strings.Contains(path, "-----BEGIN")):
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
	if f.once {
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
	f.once = f.content == nil && err == nil && !info.Mode().IsRegular()
	f.content = bytes.TrimPrefix(content, []byte("\ufeff"))
	return f.content, nil
}

// note keeps the result of an attempt to use the file.
func (f *file) note(err error) {
	if f.err == nil {
		f.failedAt = time.Now()
		f.logged = false
	}
	f.err = err
}
