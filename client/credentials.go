package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"
)

const (
	// rereadEvery is how often a client in use reads its files. It compares their content:
	// size and modification time can stay the same when a file changes.
	rereadEvery = time.Second
	// rereadBound is how long requests wait for that, since a network file system can hang.
	rereadBound = 100 * time.Millisecond
	// maxFileBytes has room for a system's whole CA bundle.
	maxFileBytes = 4 << 20
)

// credentials are what a request is sent with.
type credentials struct {
	token string
	tls   *tls.Config // from files, and replaced when they change; nil: there are none
}

// credentialFiles keeps a client's token file and TLS files current. An idle client reads nothing.
type credentialFiles struct {
	token *tokenFile // nil: none
	tls   *tlsFiles  // nil: none

	mu      sync.Mutex    // guards what follows
	began   time.Time     // of the last read
	reading chan struct{} // closed when that ends; nil: it has
}

// openFiles reads the files that the options have named.
func (c *Client) openFiles() error {
	f := &c.files
	f.began = time.Now()
	if f.token != nil {
		if c.bearer != "" {
			return errors.New("give a bearer token or a token file, not both")
		}
		if err := f.token.reload(); err != nil {
			return err
		}
	}
	if f.tls == nil {
		return nil
	}
	if c.foreign {
		return errors.New("TLS files can't be used with a transport of your own")
	}
	f.tls.base = c.own.TLSClientConfig
	c.http.Transport = c.withTLSFiles(c.own)
	return f.tls.reload()
}

// credentials returns what to send a request with now.
func (c *Client) credentials(ctx context.Context) credentials {
	f, current := &c.files, credentials{token: c.bearer}
	if f.token == nil && f.tls == nil {
		return current
	}
	f.reread(ctx, c.log, rereadEvery, rereadBound)
	if f.token != nil {
		current.token = f.token.current()
	}
	if f.tls != nil {
		current.tls = f.tls.config.Load()
	}
	return current
}

// authorize adds the bearer token to a request.
func (c *Client) authorize(req *http.Request) {
	if token := c.credentials(req.Context()).token; token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
}

// learnFrom notes what became of a request's credentials; resp is nil if it has failed.
func (c *Client) learnFrom(req *http.Request, resp *http.Response) {
	f := &c.files
	if resp == nil && f.tls != nil { // perhaps in the handshake
		f.reread(req.Context(), c.log, rereadEvery/10, rereadBound)
	}
	if resp == nil || f.token == nil {
		return
	}
	token, sent := strings.CutPrefix(req.Header.Get("Authorization"), "Bearer ")
	if !sent {
		return
	}
	switch resp.StatusCode {
	case http.StatusUnauthorized:
		f.reread(req.Context(), c.log, 0, rereadEvery)
		if f.token.refuse(token) {
			c.logger().Warn("the token in the file is refused, so the previous one is tried, too", "file", f.token.file.path)
		}
	case http.StatusOK, http.StatusForbidden, http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed:
		f.token.accept(token)
	}
}

// reread reads the files if the last read is older than maxAge, and waits until a read is bound old.
// Nobody waits for the goroutine beyond that, not even Close: a read can't be interrupted.
func (f *credentialFiles) reread(ctx context.Context, log *slog.Logger, maxAge, bound time.Duration) {
	f.mu.Lock()
	if f.reading == nil && time.Since(f.began) >= maxAge {
		f.began, f.reading = time.Now(), make(chan struct{})
		go f.reload(log)
	}
	reading, began := f.reading, f.began
	f.mu.Unlock()
	if reading == nil {
		return
	}
	late := time.NewTimer(bound - time.Since(began))
	defer late.Stop()
	select {
	case <-reading:
	case <-late.C:
	case <-ctx.Done():
	}
}

func (f *credentialFiles) reload(log *slog.Logger) {
	var files []*file
	if f.token != nil {
		_ = f.token.reload() // each file keeps its error
		files = append(files, &f.token.file)
	}
	if f.tls != nil {
		_ = f.tls.reload()
		files = append(files, &f.tls.ca, &f.tls.cert)
	}
	broken := make(map[string]error)
	for _, file := range files {
		if file.err != nil && !file.logged && time.Since(file.failedAt) >= rereadEvery { // not while it is being replaced
			broken[file.path], file.logged = file.err, true
		}
	}
	f.mu.Lock()
	close(f.reading)
	f.reading = nil
	f.mu.Unlock()
	for path, err := range broken {
		if log != nil {
			log.Warn("a changed file can't be used, so its last good content stays in use", "file", path, "error", err)
		}
	}
}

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
		return nil, fmt.Errorf("%s is larger than %d MiB", f.path, maxFileBytes>>20)
	}
	info, err := r.Stat()
	f.once = f.content == nil && err == nil && !info.Mode().IsRegular()
	f.content = bytes.TrimPrefix(content, []byte("\ufeff"))
	return f.content, nil
}

// note keeps the result of an attempt to use the file, and returns it.
func (f *file) note(err error) error {
	if f.err == nil {
		f.failedAt, f.logged = time.Now(), false
	}
	f.err = err
	return err
}
