//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package guard

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func filesHandler(dir string, next http.HandlerFunc) http.Handler {
	return Files(dir, func(*http.Request) string { return "r" }, next)
}

// filesPut returns status 0 and the error if there is no answer.
func filesPut(ctx context.Context, url string, number uint64, body io.Reader) (status int, answer string) {
	ctx, cancel := context.WithTimeout(WithToken(ctx, fileToken(number)), 2*time.Minute)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, http.MethodPut, url, body)
	resp, err := (&http.Client{Transport: Transport{}}).Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func TestACancelledRequestEndsBeforeTheNextBegins(t *testing.T) {
	for name, progress := range map[string]int{"silent service": 0, "service that reports progress": 4 << 20} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			began, gone, finish, writes := make(chan bool), make(chan bool), make(chan bool), make(chan string, 2)
			service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get(headerToken) == "1" {
					close(began)
					<-gone
					w.Write(make([]byte, progress))
					<-finish
				}
				writes <- r.Header.Get(headerToken)
			}))
			defer service.Close()
			target, _ := url.Parse(service.URL)
			dir := t.TempDir()
			guarded := filesHandler(dir, httputil.NewSingleHostReverseProxy(target).ServeHTTP)
			proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get(headerToken) == "1" {
					context.AfterFunc(r.Context(), func() { close(gone) })
				}
				guarded.ServeHTTP(w, r)
			}))
			defer proxy.Close()
			ctx, cancel := context.WithCancel(t.Context())
			go filesPut(ctx, proxy.URL, 1, strings.NewReader("old"))
			<-began
			cancel()
			<-gone
			done := make(chan bool)
			go func() { filesPut(t.Context(), proxy.URL, 2, nil); close(done) }()
			select {
			case <-done:
			case <-time.After(500 * time.Millisecond): // the time that a fault has to show
			}
			close(finish)
			if got := <-writes + <-writes; got != "12" {
				t.Errorf("tokens wrote in the order %s, want 12", got)
			}
			<-done
		})
	}
}

func TestAPausedClientDoesNotBlockItsSuccessor(t *testing.T) {
	for name, test := range map[string]struct {
		sent, length int
		served       bool
	}{
		"sending":                {1, 2, false},
		"sending a large body":   {1 << 20, 2 << 20, false},
		"sending a huge body":    {65 << 20, 66 << 20, true},
		"not reading its answer": {0, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && test.served {
				t.Skip("waits until the client is cut off")
			}
			t.Parallel()
			served := make(chan bool, 1)
			s := httptest.NewServer(filesHandler(t.TempDir(), func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get(headerToken) == "1" {
					served <- true
					io.Copy(io.Discard, r.Body)
					w.Write(make([]byte, 64<<20))
				}
			}))
			defer s.Close()
			conn, err := net.Dial("tcp", s.Listener.Addr().String())
			fileMust(t, err)
			defer conn.Close()
			_, err = fmt.Fprintf(conn, "PUT / HTTP/1.1\r\nHost: h\r\nFencing-Token: 1\r\nFencing-Lease: deploy\r\nContent-Length: %d\r\n\r\n%s", test.length, make([]byte, test.sent))
			fileMust(t, err)
			if test.served {
				<-served
			}
			if status, answer := filesPut(t.Context(), s.URL, 2, nil); status != http.StatusOK || len(served) > 0 {
				t.Errorf("the successor got %d %s; half a request was served: %t", status, answer, len(served) > 0)
			}
		})
	}
}

func TestFilesPassBodiesOn(t *testing.T) {
	dir := t.TempDir()
	s := httptest.NewServer(http.MaxBytesHandler(filesHandler(dir, func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }), 2*bodyInMemory))
	defer s.Close()
	for _, size := range []int{0, 1, bodyInMemory, 2 * bodyInMemory} {
		body := bytes.Repeat([]byte("abcdefg"), size)[:size]
		if status, answer := filesPut(t.Context(), s.URL, 1, bytes.NewReader(body)); status != http.StatusOK || answer != string(body) {
			t.Errorf("sent %d bytes, got %d and %d bytes", size, status, len(answer))
		}
	}
	if status, _ := filesPut(t.Context(), s.URL, 1, bytes.NewReader(make([]byte, 2*bodyInMemory+1))); status != http.StatusRequestEntityTooLarge {
		t.Errorf("above the server's limit: got %d", status)
	}
	if files, _ := filepath.Glob(dir + "/*"); len(files) != 2 {
		t.Errorf("got %v, want a watermark and a lock", files)
	}
}

func TestSimilarResourcesHaveTheirOwnWatermarks(t *testing.T) {
	s := httptest.NewServer(Files(t.TempDir(), func(r *http.Request) string { return r.URL.Query().Get("r") }, http.NotFoundHandler()))
	defer s.Close()
	long := strings.Repeat("a", 300)
	for i, resource := range []string{"a", "a.lock", "a.fence", "a.claims", "a/", "a/b", "a%2Fb", "", ".", "..", "a\x00", long, long + "b"} {
		if status, answer := filesPut(t.Context(), s.URL+"?r="+url.QueryEscape(resource), uint64(100-i), nil); status != http.StatusNotFound {
			t.Errorf("%q did not reach the handler: %d %s", resource, status, answer)
		}
	}
}

func TestAnUnauthorizedRequestMovesNoWatermark(t *testing.T) {
	dir := t.TempDir()
	s := httptest.NewServer(filesHandler(dir, func(w http.ResponseWriter, r *http.Request) {
		if status := map[string]int{"/stranger": 401, "/reader": 403, "/broken": 500}[r.URL.Path]; status != 0 {
			w.WriteHeader(status)
		}
	}))
	defer s.Close()
	for _, step := range []struct {
		path   string
		number uint64
		want   int
	}{{"/stranger", 999, 401}, {"/", 5, 200}, {"/reader", 999, 403}, {"/", 4, 412}, {"/", 5, 200}, {"/broken", 6, 500}, {"/", 5, 412}} {
		if status, answer := filesPut(t.Context(), s.URL+step.path, step.number, nil); status != step.want || strings.Contains(answer, filepath.Base(filepath.Dir(dir))) {
			t.Errorf("%+v: got %d %s", step, status, answer)
		}
	}
}
