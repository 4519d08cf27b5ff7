package httpapi

import (
	"cmp"
	"net/http"
	"time"

	"fencepost/httpapi/internal/admission"
)

// recorder remembers the status of the answer, and gives its reader a deadline that moves
// with each piece.
type recorder struct {
	http.ResponseWriter
	code         int           // 0: nothing answered yet
	pieceTimeout time.Duration // the timeout for writing one piece; 0 means defaultPieceTimeout
	deadline     time.Time     // the write deadline that is currently set
	began        time.Time     // start of a streamed response; otherwise zero
	low          admission.LowTurn

	// dropRetryAfter removes the Retry-After header, also from an answer that another node has produced. It is set
	// for Terraform. Given that header, Terraform would retry every second instead of backing off exponentially, and
	// would soon use up its retries.
	dropRetryAfter bool
}

const (
	// pieceBytes is how much of an answer is written at a time, and pieceBound how long the
	// reader may take to make room for it. A slow reader gets as long as it needs.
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
		if n += wrote; n%admission.StepBytes == 0 && n < len(b) {
			w.low.Step()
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

// moveDeadline sets a deadline to a time or a little later, unless it is there already.
func moveDeadline(deadline *time.Time, to time.Time, set func(time.Time) error) {
	if late := deadline.Sub(to); late < 0 || late > deadlineSlack {
		*deadline = to.Add(deadlineSlack)
		_ = set(*deadline) // errors are of writers without deadlines, in tests
	}
}

func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }
