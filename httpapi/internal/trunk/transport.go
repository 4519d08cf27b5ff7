package trunk

import (
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

var (
	// ErrSendPlainly means that a request has changed nothing, and should be sent plainly.
	ErrSendPlainly = errors.New("the trunk can't carry the request")
	// ErrUnanswered means that a change may have reached the leader, and has got no answer.
	ErrUnanswered = errors.New("no answer on the trunk")
)

// A Transport sends the requests of one Traffic to one node. It opens a trunk when a request needs one. It is safe for
// concurrent use.
type Transport struct {
	Traffic     Traffic
	Plain       http.RoundTripper   // sends the request that opens a trunk
	Sign        func(*http.Request) // adds this node's credentials to that request
	Credentials func() any          // returns a comparable value that changes with this node's certificates and secrets
	Timeout     time.Duration       // how long the opening of a trunk may take; a ping may take half as long

	failed  atomic.Bool // the last trunk could not be opened
	mu      sync.Mutex  // guards current
	current *link       // the trunk for new requests, or nil
}

// RoundTrip sends a request, whose body must be in memory. Its error is ErrSendPlainly or ErrUnanswered.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	request, err := requestFrame(r)
	if err != nil || len(request) > MaxRequestBytes || (t.Traffic == Urgent && len(request) > MaxUrgentBytes) {
		return nil, ErrSendPlainly
	}
	reply := t.link(r).send(r.Context(), request)
	switch resp, ok := parseAnswer(reply.payload); {
	case reply.kind == kindAnswer && ok:
		return resp, nil
	case reply.kind == kindDeclined || isRead(r):
		return nil, ErrSendPlainly
	}
	return nil, ErrUnanswered
}

// link returns the trunk for r, which may still be opening, or have failed.
func (t *Transport) link(r *http.Request) *link {
	credentials := t.Credentials()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil || t.current.credentials != credentials || t.current.isDue() {
		t.current.retire()
		t.current = newLink(t, credentials)
		go t.current.run(r.URL.Scheme + "://" + r.URL.Host)
	}
	return t.current
}

// CloseIdleConnections makes later requests use a new trunk. The present one is closed when its requests have ended.
func (t *Transport) CloseIdleConnections() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.retire()
	t.current = nil
}
