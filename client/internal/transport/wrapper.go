package transport

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
)

// This file lets the application wrap the client's HTTP transport in its own middleware, here called the wrapper. A
// client has many pools, each with its own base transport, but only one wrapper. So a request takes this path:
//
//	outerTransport (one per pool) -> wrapper -> innerTransport (shared) -> the pool's base transport
//
// outerTransport gives each request an id, by which innerTransport finds the right pool again. The two also detect
// whether the wrapper has resent or withheld the request, or replaced its result, because the client then can't know
// whether the request was applied.

// headerRequest is the header that carries a request's id through the wrapper. The context can't carry the id, since
// the wrapper may replace the context. The header is sent to the node too, since the wrapper may have signed it.
const headerRequest = "Fencepost-Client-Request"

// errNotOurRequest is returned to a wrapper that sends a request of its own, drops the header with the id, or passes a
// request on after its RoundTrip has returned.
var errNotOurRequest = errors.New("a transport wrapper can only pass on a request of the client, with its headers, and before it returns")

// A Wrapper holds the application's middleware around the transports of all pools. It is safe for concurrent use.
type Wrapper struct {
	outer    http.RoundTripper // the outermost middleware; the innermost calls innerTransport
	lastID   atomic.Uint64     // the latest request id
	inFlight sync.Map          // maps the id of each request that is inside the middleware to its *wrappedRequest
}

// NewWrapper builds the chain of middleware by calling each function of wraps once. The first is the innermost. It
// returns nil if wraps is empty.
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

// around returns a transport whose requests pass through the wrapper and then through base. If w is nil, it returns
// base.
func (w *Wrapper) around(base http.RoundTripper) http.RoundTripper {
	if w == nil {
		return base
	}
	return outerTransport{w, base}
}

// Wrapped reports whether the pool's requests pass through a Wrapper.
func (p *Pool) Wrapped() bool { return p.config.Wrapper != nil }

// interferedKey is the context key for NoteInterference.
type interferedKey struct{}

// NoteInterference returns a context for a request. If the wrapper interferes with that request, the transport sets
// *interfered to true: the client can't be sure what the node has received. The flag stays false only if the wrapper
// passes the request on exactly once, and returns that result.
//
// As with httptrace, the flag is in the context because http.Client passes nothing else to its transport.
func NoteInterference(ctx context.Context, interfered *atomic.Bool) context.Context {
	return context.WithValue(ctx, interferedKey{}, interfered)
}

// outerTransport hands the requests of one pool to the wrapper.
type outerTransport struct {
	wrapper *Wrapper
	base    http.RoundTripper
}

func (t outerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r := &wrappedRequest{base: t.base}
	// Mark the context, with r itself as the context key. The method join later looks for this mark, to learn whether
	// the wrapper has kept the client's context or replaced it.
	r.ctx = context.WithValue(req.Context(), r, true)
	id := strconv.FormatUint(t.wrapper.lastID.Add(1), 10)
	t.wrapper.inFlight.Store(id, r)
	defer t.wrapper.inFlight.Delete(id)
	req = req.Clone(r.ctx)
	req.Header.Set(headerRequest, id)

	resp, err := t.wrapper.outer.RoundTrip(req)
	unchanged := r.finish(resp, err)
	if interfered, ok := r.ctx.Value(interferedKey{}).(*atomic.Bool); ok && !unchanged {
		interfered.Store(true)
	}
	return resp, err
}

// CloseIdleConnections closes the idle connections of the base transport. It goes through an http.Client, which checks
// whether the transport has such a method.
func (t outerTransport) CloseIdleConnections() {
	client := http.Client{Transport: t.base}
	client.CloseIdleConnections()
}

// innerTransport is the transport that the wrapper calls. It sends each request through the base transport of the pool
// that the request came from.
type innerTransport struct{ wrapper *Wrapper }

func (t innerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r, ok := t.wrapper.inFlight.Load(req.Header.Get(headerRequest))
	if !ok {
		return refuseToSend(req)
	}
	return r.(*wrappedRequest).send(req)
}

// refuseToSend fails a request that is unknown or already finished. It closes the body, as a RoundTripper must.
func refuseToSend(req *http.Request) (*http.Response, error) {
	if req.Body != nil {
		req.Body.Close()
	}
	return nil, errNotOurRequest
}

// A wrappedRequest records what the wrapper does with one request.
type wrappedRequest struct {
	base http.RoundTripper // the transport of the request's pool
	ctx  context.Context   // the client's context, marked with a value whose context key is this wrappedRequest

	mu       sync.Mutex // guards what follows
	finished bool       // the wrapper has returned
	sends    int        // how often the wrapper has passed the request on
	status   int        // the HTTP status of the latest response; 0 if there was none
	err      error      // the error of the last send
}

// send sends the request that the wrapper has passed on, and records the result. It refuses to send once the wrapper
// has returned.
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
	// Stop watching other once the result is done.
	context.AfterFunc(ctx, func() { stop() })
	if other.Err() != nil { // cancel now, since AfterFunc's goroutine might run only after the request is sent
		cancel(context.Cause(other))
	}
	return ctx
}

// finish forbids further sends. It reports whether the request was sent exactly once, and resp and err, which the
// wrapper has returned, match the result of that send.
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
