package trunk

import (
	"errors"
	"net/http"
	"strconv"
)

var errTooLarge = errors.New("the answer is too large for a trunk")

// answer has handler answer a request, and returns the frame for the follower, in the memory of buffer.
func answer(handler http.Handler, r *http.Request, id uint64, buffer []byte) (f frame) {
	// A handler aborts its answer by a panic. That closes a plain connection, but must not end the trunk.
	defer func() {
		if recover() != nil {
			f = newFrame(buffer, kindAborted, id)
		}
	}()
	w := &answerWriter{header: http.Header{}, frame: newFrame(buffer, kindAnswer, id), room: MaxAnswerBytes}
	if isRead(r) {
		w.room = MaxReadBytes
	}
	handler.ServeHTTP(w, r)
	w.WriteHeader(http.StatusOK) // in case the handler has written nothing
	switch {
	case w.room >= 0 && len(w.frame) <= MaxAnswerBytes:
		w.frame.seal()
		return w.frame
	case isRead(r):
		return newFrame(buffer, kindDeclined, id)
	}
	return newFrame(buffer, kindAborted, id)
}

func isRead(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// An answerWriter is the http.ResponseWriter of a request on a trunk.
type answerWriter struct {
	header http.Header
	frame  frame
	room   int // how many more bytes the body may have; negative if it has too many
}

func (w *answerWriter) Header() http.Header { return w.header }

func (w *answerWriter) WriteHeader(status int) {
	if len(w.frame.payload()) == 0 { // only the first call counts
		w.frame = w.frame.withTexts(strconv.Itoa(status)).withHeader(w.header)
	}
}

func (w *answerWriter) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.room -= len(b)
	if w.room < 0 {
		return 0, errTooLarge
	}
	w.frame = append(w.frame, b...)
	return len(b), nil
}
