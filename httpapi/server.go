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
	readHeaderBound = 10 * time.Second
	idleBound       = 2 * time.Minute
	maxHeaderBytes  = 64 << 10
	// A body must arrive at this rate on the whole, after a start that is free, and without
	// longer pauses.
	leastBytesPerSecond = 1 << 10
	bodyHeadStart       = 10 * time.Second
	bodyPause           = 15 * time.Second
)

// NewServer is an http.Server that slow or greedy clients cannot hold on to: 10 s and 64 KiB for
// the header, a body has to arrive at 1 KiB/s and without pauses of 15 s, and idle connections end
// when there are too many. It serves paths as they come. The caller serves with it and shuts it down.
func NewServer(h http.Handler) *http.Server {
	// The pool tracks the open connections, and closes some if they near the process's limit on open files.
	pool := connection.NewPool(connection.SystemLimit())
	s := &http.Server{
		ConnState: pool.Changed, Handler: paced{h, pool}, ReadHeaderTimeout: readHeaderBound, IdleTimeout: idleBound, MaxHeaderBytes: maxHeaderBytes,
		ConnContext: connection.With,
	}
	if api, ok := h.(*Handler); ok {
		s.ErrorLog = errorLog(api.log)
	}
	return s
}

func errorLog(l hclog.Logger) *log.Logger {
	return l.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug})
}

// paced gives each body a read deadline that moves with the bytes that came.
type paced struct {
	next http.Handler
	pool *connection.Pool
}

func (p paced) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Body != nil && r.Body != http.NoBody {
		body := &pacedBody{ReadCloser: r.Body, control: http.NewResponseController(w), began: time.Now()}
		body.setDeadline() // after a refusal, net/http reads the rest of the body; this bounds that
		clone := *r        // wrap the body in a copy of r, because net/http later checks the type of the original's Body
		clone.Body = body
		r = &clone
	}
	if c := connection.Of(r.Context()); c != nil {
		defer p.pool.Serving(c)()
	}
	p.next.ServeHTTP(w, r)
}

type pacedBody struct {
	io.ReadCloser
	control   *http.ResponseController
	began     time.Time
	started   bool      // whether Read has been called
	bytesRead int64     // the bytes read so far
	deadline  time.Time // the read deadline that is currently set
}

func (b *pacedBody) setDeadline() {
	// For the minimum rate, the body gets the head start, plus one second for each KiB that has arrived.
	deadline, pauseDeadline := b.began.Add(bodyHeadStart+time.Duration(b.bytesRead)*time.Second/leastBytesPerSecond), time.Now().Add(bodyPause)
	if pauseDeadline.Before(deadline) {
		deadline = pauseDeadline
	}
	// This skips the call of SetReadDeadline if the current deadline is close enough.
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
		// net/http goes on reading to notice a client that leaves; an old
		// deadline would look like that, and cancel the request.
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}
