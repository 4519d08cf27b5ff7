package certs

import (
	"net/http"
	"sync"
)

// Following replaces a transport with a copy whenever the files change. So no request uses a pooled
// connection that rests on a dropped CA or on the previous certificate. Without a Source, it returns t.
func (s *Source) Following(t *http.Transport) http.RoundTripper {
	if s == nil {
		return t
	}
	return &followingTransport{source: s, current: t, files: s.current.Load()}
}

type followingTransport struct {
	source *Source

	mu      sync.Mutex // guards what follows
	current *http.Transport
	files   *set // when current was made
}

func (f *followingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	old := f.current
	if now := f.source.current.Load(); now != f.files {
		f.current, f.files = old.Clone(), now
	}
	t := f.current
	f.mu.Unlock()
	if t != old {
		old.CloseIdleConnections() // and the others, once their requests have ended
	}
	return t.RoundTrip(r)
}

func (f *followingTransport) CloseIdleConnections() {
	f.mu.Lock()
	t := f.current
	f.mu.Unlock()
	t.CloseIdleConnections()
}
