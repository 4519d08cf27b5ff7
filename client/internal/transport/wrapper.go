package transport

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
)

// headerRequest identifies a request when it leaves the wrapper. Its context can't, since a wrapper may
// replace that. The header is sent on, since a wrapper may have signed it.
const headerRequest = "Fencepost-Client-Request"

var errNotOurRequest = errors.New("a transport wrapper can only pass on a request of the client, with its headers, and before it returns")

// A Wrapper is the application's layer around the transports of all pools. It is safe for concurrent use.
type Wrapper struct {
	outer    http.RoundTripper
	lastID   atomic.Uint64
	inFlight sync.Map // maps the id of each request that is inside the middleware to its *wrappedRequest
}

// NewWrapper calls each function once. The first one is the innermost. Without any, it returns nil.
func NewWrapper(wraps []func(http.RoundTripper) http.RoundTripper) (*Wrapper, error) {
	if len(wraps) == 0 {
		return nil, nil
	}
	w := new(Wrapper)
	w.outer = innerTransport{w}
	for _, wrap := range wraps {
		w.outer = wrap(w.outer)
		if w.outer == nil {
			return nil, errors.New("transport wrapper returned nil")
		}
	}
	return w, nil
}

// around returns a transport whose requests pass through the wrapper, if there is one, and then through base.
func (w *Wrapper) around(base http.RoundTripper) http.RoundTripper {
	if w == nil {
		return base
	}
	return outerTransport{w, base}
}

// Wrapped reports whether the pool's requests pass through a Wrapper.
func (p *Pool) Wrapped() bool { return p.config.Wrapper != nil }

type doubtKey struct{}

// NoteDoubt returns a context whose request sets doubt, unless the Wrapper has passed it on exactly once, and
// returned that result. Like an httptrace, it is in the context because http.Client passes nothing else on.
func NoteDoubt(ctx context.Context, doubt *atomic.Bool) context.Context {
	return context.WithValue(ctx, doubtKey{}, doubt)
}

// outerTransport hands the requests of one pool to the wrapper.
type outerTransport struct {
	wrapper *Wrapper
	base    http.RoundTripper
}

func (t outerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r := &wrappedRequest{base: t.base}
	r.ctx = context.WithValue(req.Context(), r, true)
	id := strconv.FormatUint(t.wrapper.lastID.Add(1), 10)
	t.wrapper.inFlight.Store(id, r)
	defer t.wrapper.inFlight.Delete(id)
	req = req.Clone(r.ctx)
	req.Header.Set(headerRequest, id)

	resp, err := t.wrapper.outer.RoundTrip(req)
	unchanged := r.finish(resp, err)
	if doubt, ok := r.ctx.Value(doubtKey{}).(*atomic.Bool); ok && !unchanged {
		doubt.Store(true)
	}
	return resp, err
}

func (t outerTransport) CloseIdleConnections() {
	client := http.Client{Transport: t.base}
	client.CloseIdleConnections()
}

// innerTransport is what the wrapper calls. It returns each request to the pool that it came from.
type innerTransport struct{ wrapper *Wrapper }

func (t innerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r, ok := t.wrapper.inFlight.Load(req.Header.Get(headerRequest))
	if !ok {
		return refuseToSend(req)
	}
	return r.(*wrappedRequest).send(req)
}

func refuseToSend(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		req.Body.Close()
	}
	return nil, errNotOurRequest
}

// A wrappedRequest records what the wrapper does with one request.
type wrappedRequest struct {
	base http.RoundTripper
	ctx  context.Context // the client's; it has a value under the wrappedRequest itself

	mu       sync.Mutex // guards what follows
	finished bool
	sends    int
	status   int   // of the last send; 0: no response
	err      error // of the last send
}

func (r *wrappedRequest) send(req *http.Request) (*http.Response, error) {
	r.mu.Lock()
	r.sends++
	late := r.finished
	r.mu.Unlock()
	if late {
		return refuseToSend(req)
	}

	resp, err := r.base.RoundTrip(req.WithContext(r.join(req.Context())))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
	if resp != nil {
		r.status = resp.StatusCode
	}
	return resp, err
}

// join returns a context that has the values of the client's context, and is done when either the client's context or
// wrapperCtx is. So the client's timeouts and its httptrace hooks work even if the wrapper has replaced the context.
func (r *wrappedRequest) join(wrapperCtx context.Context) context.Context {
	// The result inherits its values from parent, which must be a context that has the client's values. other only
	// contributes its cancellation.
	parent, other := wrapperCtx, r.ctx
	if wrapperCtx.Value(r) == nil { // wrapperCtx is not derived from the client's context, so it lacks the client's values
		parent, other = other, parent
	}
	ctx, cancel := context.WithCancelCause(parent)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	context.AfterFunc(ctx, func() { stop() })
	if other.Err() != nil { // AfterFunc's goroutine could come after the sending
		cancel(context.Cause(other))
	}
	return ctx
}

// finish forbids further sends, and reports whether the wrapper's result is that of the only send.
func (r *wrappedRequest) finish(resp *http.Response, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.finished = true
	if r.sends != 1 {
		return false
	}
	if err != nil {
		return errors.Is(err, r.err)
	}
	return resp != nil && resp.StatusCode == r.status
}
