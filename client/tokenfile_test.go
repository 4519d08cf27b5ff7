package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client/internal/credentials"
	"fencepost/scripts/testkit/bubble"
)

// tokenGate lets only some tokens through to a node, and ends open requests whose token it drops.
type tokenGate struct {
	mu      sync.Mutex // guards what follows
	valid   []string
	open    map[*http.Request]context.CancelFunc
	last    string // that was let through
	refused int
}

func tokenOf(r *http.Request) string {
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
}

func (g *tokenGate) allow(tokens ...string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.valid = tokens
	for r, end := range g.open {
		if !slices.Contains(tokens, tokenOf(r)) {
			end()
		}
	}
}

func (g *tokenGate) seen() (last string, refused int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.last, g.refused
}

func (g *tokenGate) serve(w http.ResponseWriter, r *http.Request, node http.Handler) {
	if strings.HasSuffix(r.URL.Path, "z") {
		node.ServeHTTP(w, r)
		return
	}
	ctx, end := context.WithCancel(r.Context())
	defer end()
	g.mu.Lock()
	if !slices.Contains(g.valid, tokenOf(r)) {
		g.refused++
		g.mu.Unlock()
		refuse(401, `{"status":401,"code":"unauthenticated"}`)(w, r)
		return
	}
	g.last, g.open[r] = tokenOf(r), end
	g.mu.Unlock()
	if !strings.HasSuffix(r.URL.Path, "/acquire") {
		node.ServeHTTP(w, r.WithContext(ctx))
		return
	}
	kept := httptest.NewRecorder()
	if node.ServeHTTP(kept, r.WithContext(ctx)); ctx.Err() != nil && r.Context().Err() == nil {
		g.serve(w, r, node) // which refuses it
		return
	}
	w.Header().Set("Content-Type", kept.Header().Get("Content-Type"))
	w.WriteHeader(kept.Code)
	w.Write(kept.Body.Bytes())
}

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// gated is a client with the token SECRET-1 in a file, which is all that the nodes accept.
type gated struct {
	*Client
	*tokenGate
	net   *network
	other *Client // needs no token
	path  string
}

func newGated(t *testing.T, opts ...Option) gated {
	_, nodes := newCluster(t)
	g := gated{tokenGate: &tokenGate{valid: []string{"SECRET-1"}, open: map[*http.Request]context.CancelFunc{}}}
	g.path = writeFile(t, filepath.Join(t.TempDir(), "token"), "SECRET-1")
	g.Client, g.net = connect(t, nodes, append(opts, WithBearerTokenFile(g.path))...)
	g.other, _ = connect(t, nodes)
	g.net.set(g.serve)
	return g
}

func TestAHolderOutlastsABrokenTokenFile(t *testing.T) {
	for _, text := range []string{"missing", "", " \n", "SECR", "SECRET-2\nSECRET-3", "SECRET\x00", "SECRET-unknown-to-the-nodes"} {
		bubble.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			g := newGated(t, WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
			l := must(g.Acquire(t.Context(), "a", TTL(3*time.Second)))
			if writeFile(t, g.path, text); text == "missing" {
				os.Remove(g.path)
			}
			sleep(10 * time.Second)
			if _, err := g.Put(t.Context(), "k", nil, l.Guard(Held)); err != nil {
				t.Fatalf("%q: %v", text, err)
			}
			if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, g.path) || strings.Contains(got, "SECR") {
				t.Errorf("%q: want one warning with the path and no token, got %s", text, got)
			}
			writeFile(t, g.path, "SECRET-2")
			g.allow("SECRET-1", "SECRET-2")
			sleep(5 * time.Second)
			if last, _ := g.seen(); last != "SECRET-2" || l.Err() != nil {
				t.Errorf("%q: sends %s, and the lease has %v", text, last, l.Err())
			}
		})
	}
}

func TestA401RereadsTheTokenFileAndKeepsTheKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGated(t)
		writeFile(t, g.path, "SECRET-2")
		g.allow("SECRET-2")
		began := time.Now()
		must(g.Grant(t.Context(), "a"))
		sent := g.net.requests("/acquire")
		if len(sent) != 2 || sent[0].key != sent[1].key || time.Since(began) >= credentials.RereadEvery {
			t.Errorf("sent %v in %s", sent, time.Since(began))
		}
	})
}

func TestHoldersWaitersAndWatchersOutlastALateTokenFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, ctx := newGated(t), t.Context()
		held, blocker := must(g.Acquire(ctx, "a", TTL(time.Minute))), must(g.other.Acquire(ctx, "b"))
		ended := make(chan error, 2)
		go func() { _, err := g.Acquire(ctx, "b", Wait(Forever)); ended <- err }()
		go func() {
			for _, err := range g.Watch(ctx, Watch{Prefix: "k", Patience: 25 * time.Second}) {
				ended <- err
				return
			}
		}()
		for _, next := range []string{"SECRET-2", "SECRET-3"} {
			sleep(19 * time.Second)
			_, before := g.seen()
			g.allow(next)
			sleep(20 * time.Second)
			if _, refused := g.seen(); refused == before {
				t.Fatal("nothing was refused")
			}
			writeFile(t, g.path, next)
		}
		must(g.other.Put(ctx, "k", nil, blocker.Guard(Held)))
		if err := errors.Join(blocker.Release(ctx), <-ended, <-ended); err != nil {
			t.Error(err)
		}
		if sleep(time.Minute); held.Err() != nil {
			t.Error(held.Err())
		}
	})
}

func TestATokenThatStaysRefusedIsA401(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newGated(t)
		refusedAfter := func(least, most time.Duration) {
			t.Helper()
			began := time.Now()
			_, err := g.Get(t.Context(), "k")
			e, ok := errors.AsType[*Error](err)
			if took := time.Since(began); !ok || e.Status != 401 || took < least || took > most {
				t.Errorf("after %s: %v", took, err)
			}
		}
		g.allow()
		refusedAfter(0, 0) // it has never been right
		g.allow("SECRET-1")
		l := must(g.Acquire(t.Context(), "a", TTL(5*time.Minute)))
		g.allow()
		refusedAfter(DefaultPatience, DefaultPatience+time.Second)
		refusedAfter(0, 0)
		if sleep(3 * time.Minute); l.Err() != nil {
			t.Errorf("the lease ended before its TTL: %v", l.Err())
		}
		if sleep(2 * time.Minute); !errors.Is(l.Err(), ErrLost) {
			t.Errorf("the lease has %v", l.Err())
		}
	})
}

// A node ends a wait whose token it drops, so the wait has to move to the new token before that.
func TestAWaiterKeepsItsPlaceUnderANewToken(t *testing.T) {
	for _, wait := range []time.Duration{20 * time.Second, Forever} {
		bubble.Test(t, func(t *testing.T) {
			g, ctx := newGated(t), t.Context()
			blocker, ended := must(g.other.Acquire(ctx, "a")), make(chan error)
			go func() { _, err := g.Acquire(ctx, "a", Wait(wait)); ended <- err }()
			sleep(time.Second / 2)
			writeFile(t, g.path, "SECRET-2")
			sleep(3 * time.Second) // the nodes don't know it yet
			g.allow("SECRET-1", "SECRET-2")
			sleep(5 * time.Second)
			_, before := g.seen()
			g.allow("SECRET-2")
			sleep(time.Second)
			if err := errors.Join(blocker.Release(ctx), <-ended); err != nil {
				t.Error(err)
			}
			sent := g.net.requests("/acquire")
			if _, refused := g.seen(); refused != before || sent[0].key != sent[len(sent)-1].key {
				t.Errorf("%d refusals after the old token was dropped; sent %v", refused-before, sent)
			}
		})
	}
}

func TestAStreamIsReplacedWithItsToken(t *testing.T) {
	t.Parallel()
	var opener atomic.Value
	r := newStreamRig(t, func(s *httptest.Server) {
		next := s.Config.Handler
		s.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			if q.Header.Get("Upgrade") != "" {
				opener.Store(tokenOf(q))
			}
			next.ServeHTTP(w, q)
		})
		s.Start()
	})
	path := writeFile(t, filepath.Join(t.TempDir(), "token"), "SECRET-1")
	c := r.busyClient(t, WithBearerTokenFile(path))
	writeFile(t, path, "SECRET-2")
	for ctx := within(t, time.Minute); opener.Load() != "SECRET-2"; time.Sleep(10 * time.Millisecond) {
		if _, err := c.Get(ctx, "none"); !errors.Is(err, ErrNotFound) {
			t.Fatal(err)
		}
	}
}

func TestBadCredentialFilesAreRefusedAtOnce(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string { return writeFile(t, filepath.Join(dir, name), text) }
	good, junk := file("good", "SECRET"), file("junk", "-----BEGIN SECRET")
	for want, opts := range map[string][]Option{
		"none: no such file":                  {WithBearerTokenFile(dir + "/none")},
		"is a directory":                      {WithBearerTokenFile(dir)},
		"blank is empty":                      {WithBearerTokenFile(file("blank", "\ufeff\r\n"))},
		"lines: bearer token":                 {WithBearerTokenFile(file("lines", "SECRET\r\nX-Other: SECRET"))},
		"utf16: bearer token":                 {WithBearerTokenFile(file("utf16", "\xff\xfeS\x00"))},
		"18000 bytes, and the limit is 16384": {WithBearerTokenFile(file("long", strings.Repeat("SECRET", 3000)))},
		"not both":                            {WithBearerTokenFile(good), WithBearerToken("SECRET")},
		"token file: a token or":              {WithBearerTokenFile("fp_SECRET")},
		"TLS files: a token or":               {WithTLSFiles("", junk, "-----BEGIN SECRET")},
		"go together":                         {WithTLSFiles("", junk, "")},
		"junk has no PEM":                     {WithTLSFiles(junk, "", "")},
		"junk with key":                       {WithTLSFiles("", junk, good)},
		"transport of your own":               {WithTLSFiles(junk, "", ""), WithTransport(refusing{})},
	} {
		if _, err := New([]string{"n1"}, opts...); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
