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
	bodyStart           = 10 * time.Second
	bodyPause           = 15 * time.Second
)

// NewServer is an http.Server that slow or greedy clients cannot hold on to: 10 s and 64 KiB for
// the header, a body has to arrive at 1 KiB/s and without pauses of 15 s, and idle connections end
// when there are too many. It serves paths as they come. The caller serves with it and shuts it down.
func NewServer(h http.Handler) *http.Server {
	all := connection.NewPool(connection.SystemLimit())
	s := &http.Server{
		ConnState: all.Changed, Handler: paced{h, all}, ReadHeaderTimeout: readHeaderBound, IdleTimeout: idleBound, MaxHeaderBytes: maxHeaderBytes,
		ConnContext: connection.With,
	}
	if own, ok := h.(*Handler); ok {
		s.ErrorLog = errorLog(own.log)
	}
	return s
}

func errorLog(l hclog.Logger) *log.Logger {
	return l.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug})
}

// paced gives each body a read deadline that moves with the bytes that came.
type paced struct {
	next http.Handler
	all  *connection.Pool
}

func (p paced) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Body != nil && r.Body != http.NoBody {
		body := &pacedBody{ReadCloser: r.Body, control: http.NewResponseController(w), began: time.Now()}
		body.setDeadline() // after a refusal, net/http reads the rest of the body; this bounds that
		own := *r          // r itself stays as it is, because net/http looks at the type of its body
		own.Body = body
		r = &own
	}
	if c := connection.Of(r.Context()); c != nil {
		defer p.all.Serving(c)()
	}
	p.next.ServeHTTP(w, r)
}

type pacedBody struct {
	io.ReadCloser
	control *http.ResponseController
	began   time.Time
	asked   bool // Read has been called
	read    int64
	until   time.Time // the deadline that is set
}

func (b *pacedBody) setDeadline() {
	bound, pause := b.began.Add(bodyStart+time.Duration(b.read)*time.Second/leastBytesPerSecond), time.Now().Add(bodyPause)
	if pause.Before(bound) {
		bound = pause
	}
	moveDeadline(&b.until, bound, b.control.SetReadDeadline)
}

func (b *pacedBody) Read(p []byte) (int, error) {
	if !b.asked { // the request may have waited for room
		b.asked, b.began = true, time.Now()
	}
	b.setDeadline()
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if err == io.EOF {
		// net/http goes on reading to notice a client that leaves; an old
		// deadline would look like that, and cancel the request.
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}
