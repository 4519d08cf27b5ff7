package httpapi

import (
	"cmp"
	"net/http"
	"time"

	"fencepost/httpapi/internal/admission"
)

// recorder wraps a request's http.ResponseWriter. It records the status code, and writes the body in pieces, each
// with a new write deadline. So a client that stops reading is disconnected, while a slow one gets as long as it
// needs.
type recorder struct {
	http.ResponseWriter
	code         int               // the status code; 0 until the header has been written
	pieceTimeout time.Duration     // the timeout for writing one piece; 0 means defaultPieceTimeout
	deadline     time.Time         // the write deadline that is currently set
	began        time.Time         // when a long-lived answer, such as a watch, began; otherwise zero
	low          admission.LowTurn // yields the processor during long work

	// dropRetryAfter removes the Retry-After header, also from an answer that another node has produced. It is set
	// for Terraform. Given that header, Terraform would retry every second instead of backing off exponentially, and
	// would soon use up its retries.
	dropRetryAfter bool
}

const (
	// pieceBytes is how much of a body is written at a time, and defaultPieceTimeout how long that write may block.
	pieceBytes          = 16 << 10
	defaultPieceTimeout = time.Minute
	// deadlineSlack is how much later than requested a deadline may be. Setting a deadline takes time, and with this
	// slack, writes in quick succession can share one.
	deadlineSlack = 10 * time.Millisecond
)

func (w *recorder) WriteHeader(code int) {
	w.code = code
	if w.dropRetryAfter {
		delete(w.Header(), "Retry-After")
	}
	w.extendDeadline()
	w.ResponseWriter.WriteHeader(code)
}

func (w *recorder) Write(b []byte) (n int, err error) {
	if w.code == 0 {
		w.WriteHeader(http.StatusOK)
	}
	for err == nil && n < len(b) {
		var wrote int
		w.extendDeadline()
		wrote, err = w.ResponseWriter.Write(b[n:min(len(b), n+pieceBytes)])
		n += wrote
		if n%admission.StepBytes == 0 && n < len(b) {
			w.low.Yield()
		}
	}
	return n, err
}

// extendDeadline allows a full timeout for the next write. The ResponseWriters of tests don't support deadlines.
func (w *recorder) extendDeadline() {
	if c, ok := w.ResponseWriter.(interface{ SetWriteDeadline(time.Time) error }); ok {
		moveDeadline(&w.deadline, time.Now().Add(cmp.Or(w.pieceTimeout, defaultPieceTimeout)), c.SetWriteDeadline)
	}
}

// moveDeadline moves a connection's deadline to the time `to`, or up to deadlineSlack later. *deadline is the current
// deadline. If it is in that range already, nothing happens. Otherwise moveDeadline updates it, and calls set with the
// new value.
func moveDeadline(deadline *time.Time, to time.Time, set func(time.Time) error) {
	if late := deadline.Sub(to); late < 0 || late > deadlineSlack {
		*deadline = to.Add(deadlineSlack)
		_ = set(*deadline) // only fails for the ResponseWriters of tests, which have no deadlines
	}
}

func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }
