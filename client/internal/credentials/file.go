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

// maxFileBytes limits the size of a file. It is enough for a system's whole CA bundle.
const maxFileBytes = 4 << 20

// A file is a token, CA, certificate or private key file, which is reread regularly. Only one goroutine at a time uses
// it.
type file struct {
	path     string // absolute; "" if no such file is configured
	content  []byte // from the last successful read
	readOnce bool   // the file is a pipe or a device, so it is read once, and content is reused

	err      error     // why the file's present content can't be used; nil if it can
	failedAt time.Time // when the present series of failures began
	logged   bool      // a warning was logged for that series
}

// newFile returns a file for path, made absolute so that a change of the working directory doesn't affect it. It
// neither follows symbolic links nor resolves "..", because a rotation may work by changing a link.
func newFile(path string) (f file, err error) {
	_, statErr := os.Lstat(path)
	switch {
	// A secret that was passed as a path by mistake must not appear in an error. The auth tokens that fencepost
	// generates begin with "fp_".
	case statErr != nil && (strings.HasPrefix(path, "fp_") || strings.Contains(path, "-----BEGIN")):
		return f, errors.New("a token or PEM text was given in place of the path of a file")
	case path == "" || filepath.IsAbs(path): // nothing to do
	case runtime.GOOS == "windows":
		path, err = filepath.Abs(path)
	default: // not filepath.Abs, which would resolve ".."
		var dir string
		dir, err = os.Getwd()
		path = strings.TrimSuffix(dir, "/") + "/" + path
	}
	return file{path: path}, err
}

// read reads the file, and returns its content without a leading byte order mark.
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
		size := fmt.Sprintf("more than %d", maxFileBytes) // a pipe has no size to report
		if info, err := r.Stat(); err == nil && info.Size() > maxFileBytes {
			size = fmt.Sprint(info.Size())
		}
		return nil, fmt.Errorf("%s is too large: it has %s bytes, and the limit is %d", f.path, size, maxFileBytes)
	}
	info, err := r.Stat()
	firstRead := f.content == nil
	f.readOnce = firstRead && err == nil && !info.Mode().IsRegular()
	f.content = bytes.TrimPrefix(content, []byte("\ufeff"))
	return f.content, nil
}

// recordResult stores the result of an attempt to load the file. err is nil after a success.
func (f *file) recordResult(err error) {
	if f.err == nil { // the file was usable so far, so an error would begin a new series of failures
		f.failedAt = time.Now()
		f.logged = false
	}
	f.err = err
}
