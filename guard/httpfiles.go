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
	// A request's body is received before its turn: this much in memory, and this much more on disk.
	bodyInMemory = 64 << 10
	bodyOnDisk   = 64 << 20
	// successorPoll is how often a request looks whether a newer token waits for it.
	successorPoll = 250 * time.Millisecond
	// slowClient is how long its client then has left to send and receive.
	slowClient = 8 * time.Second
	// abandonAfter is how long a handler can go on after its client has gone.
	abandonAfter = 10 * time.Minute
)

// Files is Require for a service that can't compare tokens itself. It remembers the greatest
// token of each resource in a directory, and answers 412 to older ones. resource tells what a
// request changes, by one name for each resource. All instances of the service have to use the
// same directory on the same machine.
//
// Requests for one resource are served one after another, so the change must be over when next
// returns. That is why next does not learn for ten minutes that its client has gone: a reverse
// proxy would return while the service behind it still works. Give such a proxy no timeout.
//
// Files receives the first 64 MiB of a body before the request's turn, and cuts off a client
// that keeps a newer token waiting, within ten seconds. If next answers 401 or 403, the token
// does not count as accepted.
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
		a, err := hold(r.Context(), path, t, forRequest)
		if err != nil {
			slog.WarnContext(r.Context(), "a change was refused", "error", err)
			WriteError(w, err)
			return
		}
		defer a.close()
		if status := serveToTheEnd(w, r, a, next); status == http.StatusUnauthorized || status == http.StatusForbidden {
			if err := a.undo(); err != nil {
				slog.ErrorContext(r.Context(), "restoring the watermark after an unauthorized request failed", "error", err)
			}
		}
	}))
}

// fileName is a name for any resource. Long ones are shortened to a hash.
func fileName(resource string) string {
	name := "=" + url.QueryEscape(resource)
	if len(name) > 200 {
		name = fmt.Sprintf("=%x", sha256.Sum256([]byte(resource)))
	}
	return name
}

// receiveBody reads ahead, so that a client that stalls or leaves while it sends has begun nothing.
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
		os.Remove(f.Name())
		discard = func() { f.Close() }
		n, err := io.Copy(f, io.LimitReader(r.Body, bodyOnDisk))
		if err != nil {
			return discard, err
		}
		body = io.MultiReader(body, io.NewSectionReader(f, 0, n))
		if n == bodyOnDisk {
			body = io.MultiReader(body, r.Body)
		}
	}
	r.Body = io.NopCloser(body) // the server closes the original
	return discard, nil
}

func writeBodyError(w http.ResponseWriter, r *http.Request, err error) {
	if _, ours := errors.AsType[*os.PathError](err); ours {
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

// serveToTheEnd calls next so that the client can neither interrupt it nor hold it up for long.
func serveToTheEnd(w http.ResponseWriter, r *http.Request, a *access, next http.Handler) (status int) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer cancel()
	pause := func(d time.Duration) bool {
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
			pause(abandonAfter)
			cancel()
		}
	})
	watchers.Go(func() {
		for waited := time.Duration(0); pause(successorPoll); {
			if _, successor, _ := rivals(a.target, a.token); !successor {
				continue
			}
			if waited += successorPoll; waited >= slowClient {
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

// A patientWriter hides from a handler that its client has gone, and notes the status.
type patientWriter struct {
	http.ResponseWriter
	abandoned func() error
	status    int
}

func (w *patientWriter) WriteHeader(status int) {
	if w.status < http.StatusOK {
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
