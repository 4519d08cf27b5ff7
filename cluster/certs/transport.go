package certs

import (
	"net/http"
	"sync"
)

// Following returns a RoundTripper that follows the reloads of s. It sends requests through t until a reload replaces
// the certificates. It then switches to t.Clone(), which has the same settings but no open connections. So no new
// request uses a connection that was made with a removed CA or with the previous certificate. If s is nil, Following
// returns t.
func (s *Source) Following(t *http.Transport) http.RoundTripper {
	if s == nil {
		return t
	}
	return &followingTransport{source: s, current: t, certs: s.current.Load()}
}

// followingTransport is the RoundTripper that Following returns.
type followingTransport struct {
	source *Source

	mu      sync.Mutex      // guards what follows
	current *http.Transport // the transport for new requests
	certs   *certSet        // the certificates that were in use when current was created
}

func (f *followingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	old := f.current
	if loaded := f.source.current.Load(); loaded != f.certs { // a reload has replaced the certificates
		f.current, f.certs = old.Clone(), loaded
	}
	t := f.current
	f.mu.Unlock()
	if t != old {
		old.CloseIdleConnections() // busy connections are closed when their requests finish
	}
	return t.RoundTrip(r)
}

func (f *followingTransport) CloseIdleConnections() {
	f.mu.Lock()
	t := f.current
	f.mu.Unlock()
	t.CloseIdleConnections()
}
