//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	// Before a request waits for its resource's lock, Files buffers its body: the first bodyInMemory bytes in memory,
	// and up to bodyOnDisk more in a temporary file.
	bodyInMemory = 64 << 10
	bodyOnDisk   = 64 << 20
	// successorPoll is how often a running request checks whether a newer token is waiting for the lock.
	successorPoll = 250 * time.Millisecond
	// cutOffAfter is how long a request's client may keep a newer token waiting before its connection is cut off.
	cutOffAfter = 8 * time.Second
	// abandonAfter is how long a handler may continue after its client has disconnected.
	abandonAfter = 10 * time.Minute
)

// Files returns a handler that calls next only for requests with a token, like [Require], and also checks that token.
// It is for a service that can't compare tokens itself. It keeps each resource's watermark in a file in dir, and
// answers 412 to older tokens. The function resource returns the name of the resource that a request changes; each
// resource must have only one name. All instances of the service must use the same directory on the same machine.
//
// Requests for one resource are served one after another, so the change must be complete when next returns. That is why
// a client's disconnect is hidden from next for ten minutes: otherwise a reverse proxy would return while the service
// behind it is still working. Give such a proxy no timeout.
//
// Files receives the first 64 MiB of a body before the request waits for its turn. If a client keeps a newer token
// waiting, Files cuts it off within ten seconds. If next answers 401 or 403, the token does not count as accepted.
func Files(dir string, resource func(*http.Request) string, next http.Handler) http.Handler {
	return Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t, _ := FromContext(r.Context())
		path := filepath.Join(dir, fileName(resource(r)))
		discard, err := receiveBody(r, dir)
		defer discard()
		if err != nil {
			writeBodyError(w, r, err)
			return
		}
		// Wait for the resource's exclusive lock, and raise its watermark to t or refuse t.
		a, err := hold(r.Context(), path, t, forRequest)
		if err != nil {
			slog.WarnContext(r.Context(), "a change was refused", "error", err)
			WriteError(w, err)
			return
		}
		defer a.unlock()
		if status := serveToTheEnd(w, r, a, next); status == http.StatusUnauthorized || status == http.StatusForbidden {
			if err := a.restoreWatermarks(); err != nil {
				slog.ErrorContext(r.Context(), "restoring the watermark after an unauthorized request failed", "error", err)
			}
		}
	}))
}

// fileName turns any resource name into a valid file name. With the prefix "=", that is never empty, "." or "..". Long
// names are replaced by a hash.
func fileName(resource string) string {
	name := "=" + url.QueryEscape(resource)
	if len(name) > 200 {
		name = fmt.Sprintf("=%x", sha256.Sum256([]byte(resource)))
	}
	return name
}

// receiveBody buffers the request's body, and replaces r.Body with a reader of the buffer. So a client that stalls
// or disconnects while sending has not yet taken a lock or begun a change. The caller must call discard, even after
// an error, to close the temporary file.
func receiveBody(r *http.Request, dir string) (discard func(), err error) {
	discard = func() {}
	if r.Body == nil || r.Body == http.NoBody {
		return discard, nil
	}
	head, err := io.ReadAll(io.LimitReader(r.Body, bodyInMemory))
	if err != nil {
		return discard, err
	}
	var body io.Reader = bytes.NewReader(head)
	if len(head) == bodyInMemory {
		f, err := os.CreateTemp(dir, ".body")
		if err != nil {
			return discard, err
		}
		os.Remove(f.Name()) // the open file stays usable, and vanishes when it is closed
		discard = func() { f.Close() }
		n, err := io.Copy(f, io.LimitReader(r.Body, bodyOnDisk))
		if err != nil {
			return discard, err
		}
		body = io.MultiReader(body, io.NewSectionReader(f, 0, n))
		if n == bodyOnDisk { // the rest is read from the client later
			body = io.MultiReader(body, r.Body)
		}
	}
	r.Body = io.NopCloser(body) // the server closes the original
	return discard, nil
}

// writeBodyError answers a request for which receiveBody has failed: 500 if the temporary file failed, 413 if the
// body is too large, and otherwise 400.
func writeBodyError(w http.ResponseWriter, r *http.Request, err error) {
	if _, isTempFileError := errors.AsType[*os.PathError](err); isTempFileError {
		slog.ErrorContext(r.Context(), "storing a request's body failed", "error", err)
		WriteError(w, err)
	} else if large, ok := errors.AsType[*http.MaxBytesError](err); ok {
		detail := fmt.Sprintf("body has more than %d bytes, which is the limit", large.Limit)
		if r.ContentLength > large.Limit {
			detail = fmt.Sprintf("body has %d bytes, and the limit is %d", r.ContentLength, large.Limit)
		}
		writeProblem(w, problem{Status: http.StatusRequestEntityTooLarge, Code: "too_large", Title: "the body is too large", Detail: detail})
	} else {
		writeProblem(w, problem{Status: http.StatusBadRequest, Code: "invalid_request", Title: "the body is incomplete"})
	}
}

// serveToTheEnd calls next while the access a holds the resource's lock, and returns the status that next wrote. The
// client can neither interrupt next nor delay a newer token for long. Two goroutines see to that. The first cancels
// next's context once the client has been disconnected for abandonAfter. The second makes the connection's reads and
// writes time out once a newer token has waited for cutOffAfter.
func serveToTheEnd(w http.ResponseWriter, r *http.Request, a *access, next http.Handler) (status int) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer cancel()
	sleepUnlessDone := func(d time.Duration) bool {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(d):
			return true
		}
	}
	watchers.Go(func() {
		select {
		case <-ctx.Done():
		case <-r.Context().Done():
			sleepUnlessDone(abandonAfter)
			cancel()
		}
	})
	watchers.Go(func() {
		for waited := time.Duration(0); sleepUnlessDone(successorPoll); {
			if _, successorWaits, _ := rivalClaims(a.target, a.token); !successorWaits {
				continue
			}
			if waited += successorPoll; waited >= cutOffAfter {
				c := http.NewResponseController(w)
				if err := errors.Join(c.SetReadDeadline(time.Now()), c.SetWriteDeadline(time.Now())); err != nil {
					slog.WarnContext(ctx, "cutting off a former holder failed: a ResponseWriter lacks Unwrap", "error", err)
				}
				return
			}
		}
	})
	answer := &patientWriter{ResponseWriter: w, abandoned: ctx.Err}
	next.ServeHTTP(answer, r.WithContext(ctx))
	return answer.status
}

// A patientWriter hides write errors from a handler, so that it continues after its client has disconnected. It also
// records the status.
type patientWriter struct {
	http.ResponseWriter
	abandoned func() error // returns an error once the handler's context is done; write errors are then passed on
	status    int          // 0 until the handler has written something
}

func (w *patientWriter) WriteHeader(status int) {
	if w.status < http.StatusOK { // no status yet, or only an informational one (1xx)
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *patientWriter) Write(p []byte) (int, error) {
	w.status = max(w.status, http.StatusOK)
	if n, err := w.ResponseWriter.Write(p); err != nil && w.abandoned() != nil {
		return n, err
	}
	return len(p), nil
}

func (w *patientWriter) Flush() {
	w.status = max(w.status, http.StatusOK)
	http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *patientWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

func (w *patientWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
