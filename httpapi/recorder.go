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
	code  int           // 0: nothing answered yet
	bound time.Duration // for each piece; 0: pieceBound
	until time.Time     // the deadline of the piece that is being written
	began time.Time     // start of a streamed response; otherwise zero
	low   admission.LowTurn

	// ownBackoff drops Retry-After, also from an answer that another node has made. Terraform would wait
	// that long in place of its exponential backoff, and so use up its retries within seconds.
	ownBackoff bool
}

const (
	// pieceBytes is how much of an answer is written at a time, and pieceBound how long the
	// reader may take to make room for it. A slow reader gets as long as it needs.
	pieceBytes = 16 << 10
	pieceBound = time.Minute
	// deadlineStep is how much later a deadline may be than asked for. To set one takes time, and most need not be moved.
	deadlineStep = 10 * time.Millisecond
)

func (w *recorder) WriteHeader(code int) {
	w.code = code
	if w.ownBackoff {
		delete(w.Header(), "Retry-After")
	}
	w.extend()
	w.ResponseWriter.WriteHeader(code)
}

func (w *recorder) Write(b []byte) (n int, err error) {
	if w.code == 0 {
		w.WriteHeader(http.StatusOK)
	}
	for err == nil && n < len(b) {
		var wrote int
		w.extend()
		wrote, err = w.ResponseWriter.Write(b[n:min(len(b), n+pieceBytes)])
		if n += wrote; n%admission.StepBytes == 0 && n < len(b) {
			w.low.Step()
		}
	}
	return n, err
}

// extend moves the deadline. Writers of tests have none.
func (w *recorder) extend() {
	if c, ok := w.ResponseWriter.(interface{ SetWriteDeadline(time.Time) error }); ok {
		moveDeadline(&w.until, time.Now().Add(cmp.Or(w.bound, pieceBound)), c.SetWriteDeadline)
	}
}

// moveDeadline sets a deadline to a time or a little later, unless it is there already.
func moveDeadline(deadline *time.Time, to time.Time, set func(time.Time) error) {
	if late := deadline.Sub(to); late < 0 || late > deadlineStep {
		*deadline = to.Add(deadlineStep)
		_ = set(*deadline) // errors are of writers without deadlines, in tests
	}
}

func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }
