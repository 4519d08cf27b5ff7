package trunk

import (
	"errors"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// RetryAfter is how long requests are sent plainly after a trunk could not be opened, as at a leader that knows none.
const RetryAfter = 5 * time.Second

var (
	// ErrSendPlainly means that a request has changed nothing, and should be sent plainly.
	ErrSendPlainly = errors.New("the trunk can't carry the request")
	// ErrUnanswered means that a request may have reached the leader, and has got no answer.
	ErrUnanswered = errors.New("no answer on the trunk")
)

// Options configure a Transport.
type Options struct {
	Traffic Traffic
	Plain   http.RoundTripper   // sends the request that opens a trunk
	Sign    func(*http.Request) // adds this node's credentials to that request
	// Credentials returns a comparable value that changes with this node's certificates and secrets.
	Credentials func() any
	// Timeout is how long the opening of a trunk may take. A ping may take half as long.
	Timeout time.Duration
}

// A Transport sends the requests of one Traffic to one node. It opens a trunk when a request needs one. It is safe for
// concurrent use.
type Transport struct {
	options Options

	mu      sync.Mutex // guards current
	current *link      // the trunk for new requests, or nil
}

// NewTransport returns a Transport that has no trunk yet.
func NewTransport(o Options) *Transport { return &Transport{options: o} }

// RoundTrip sends a request, whose body must be in memory. After any error but ErrUnanswered, the request has changed
// nothing.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	l := t.link(r.URL)
	if l == nil {
		return nil, ErrSendPlainly
	}
	request, err := requestFrame(r)
	if err != nil || len(request) > MaxRequestBytes {
		return nil, ErrSendPlainly
	}
	answer, err := l.send(r.Context(), request)
	if errors.Is(err, ErrUnanswered) && isRead(r) && r.Context().Err() == nil {
		return nil, ErrSendPlainly // a read changes nothing, and only the trunk may be at fault
	}
	if err != nil {
		return nil, err
	}
	resp, ok := parseAnswer(answer)
	if !ok {
		return nil, errors.Join(ErrUnanswered, errMalformed)
	}
	return resp, nil
}

// link returns the trunk for a new request to the node at u, or nil if the request should be sent plainly.
func (t *Transport) link(u *url.URL) *link {
	credentials := t.options.Credentials()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil || t.current.credentials != credentials || t.current.isDue() {
		t.retire()
		t.current = newLink(t.options, credentials)
		go t.current.run(u.Scheme + "://" + u.Host)
	}
	if !t.current.takesRequests() {
		return nil
	}
	return t.current
}

// CloseIdleConnections makes later requests use a new trunk. The present one is closed when its requests have ended.
func (t *Transport) CloseIdleConnections() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.retire()
}

// retire implements CloseIdleConnections. The caller holds the lock.
func (t *Transport) retire() {
	if t.current != nil {
		t.current.retire()
		t.current = nil
	}
}
