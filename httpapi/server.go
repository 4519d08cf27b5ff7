package httpapi

import (
	"io"
	"log"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/httpapi/internal/connection"
)

const (
	readHeaderBound = 10 * time.Second // the timeout for a request's header
	idleBound       = 2 * time.Minute  // how long an idle connection stays open
	// A body must arrive at an average rate of at least minBytesPerSecond. The first seconds (bodyHeadStart) don't
	// count towards that average. The body must also never stall for longer than bodyPause.
	minBytesPerSecond = 1 << 10
	bodyHeadStart     = 10 * time.Second
	bodyPause         = 15 * time.Second
)

// NewServer returns an http.Server for h that slow or greedy clients can't tie up. A request's header must arrive
// within 10 s, and fit into 500 lines and 64 KiB. Its body must arrive at 1 KiB/s, without a pause of 15 s. Idle
// connections are closed when there are too many. The server does not clean paths. The caller starts it and shuts it
// down.
func NewServer(h http.Handler) *http.Server {
	// The pool tracks the open connections, and closes some if they near the process's limit on open files.
	pool := connection.NewPool(connection.SystemLimit())
	s := &http.Server{
		ConnState: pool.Changed, Handler: paced{h, pool}, ReadHeaderTimeout: readHeaderBound, IdleTimeout: idleBound,
		MaxHeaderBytes: maxHeaderBytes, MaxHeaderValueCount: maxHeaderLines + forwardingHeaderLines,
		ConnContext: connection.With,
	}
	if api, ok := h.(*Handler); ok {
		s.ErrorLog = errorLog(api.log)
	}
	return s
}

// errorLog returns a standard logger that writes to l at debug level.
func errorLog(l hclog.Logger) *log.Logger {
	return l.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug})
}

// paced is middleware that enforces the minimum rate of request bodies, and the limits on headers. It also tells the
// connection pool which connections are serving a request.
type paced struct {
	next http.Handler
	pool *connection.Pool
}

func (p paced) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Body != nil && r.Body != http.NoBody {
		body := &pacedBody{ReadCloser: r.Body, control: http.NewResponseController(w), began: time.Now()}
		// Set a deadline even if the handler never reads: after a refusal, net/http itself reads the rest of the
		// body.
		body.setDeadline()
		clone := *r // wrap the body in a copy of r, because a handler must not modify its request
		clone.Body = body
		r = &clone
	}
	if headersTooLarge(r) {
		refuseHeaders(w)
		return
	}
	// Mark the connection as busy until the handler returns, so that the pool closes idle ones first. c is nil only in
	// tests.
	if c := connection.Of(r.Context()); c != nil {
		defer p.pool.Serving(c)()
	}
	p.next.ServeHTTP(w, r)
}

// pacedBody is a request body whose read deadline advances as bytes arrive.
type pacedBody struct {
	io.ReadCloser
	control   *http.ResponseController
	began     time.Time // the time from which the rate is measured
	started   bool      // whether Read has been called
	bytesRead int64     // the bytes read so far
	deadline  time.Time // the read deadline that is currently set
}

// setDeadline sets the read deadline to when the body would fall below the minimum rate, or would have paused for too
// long, whichever comes first.
func (b *pacedBody) setDeadline() {
	// For the minimum rate, the body gets the head start, plus one second for each KiB that has arrived.
	deadline, pauseDeadline := b.began.Add(bodyHeadStart+time.Duration(b.bytesRead)*time.Second/minBytesPerSecond), time.Now().Add(bodyPause)
	if pauseDeadline.Before(deadline) {
		deadline = pauseDeadline
	}
	moveDeadline(&b.deadline, deadline, b.control.SetReadDeadline)
}

func (b *pacedBody) Read(p []byte) (int, error) {
	// Measure from the first Read: until then, the request may have been waiting for the memory budget.
	if !b.started {
		b.started, b.began = true, time.Now()
	}
	b.setDeadline()
	n, err := b.ReadCloser.Read(p)
	b.bytesRead += int64(n)
	if err == io.EOF {
		// Clear the deadline. net/http keeps reading from the connection, to notice when the client disconnects. It
		// would mistake an expired deadline for a disconnect, and cancel the request.
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}
