package trunk

import (
	"bytes"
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
	w := &answerWriter{header: http.Header{}, text: *bytes.NewBuffer(newFrame(buffer, kindAnswer, id)), room: MaxAnswerBytes}
	if isRead(r) {
		w.room = MaxReadBytes
	}
	handler.ServeHTTP(w, r)
	w.WriteHeader(http.StatusOK) // in case the handler has written nothing
	f = w.text.Bytes()
	switch {
	case w.room >= 0 && len(f) <= MaxAnswerBytes:
		f.seal()
		return f
	case isRead(r):
		return newFrame(f, kindDeclined, id)
	}
	return newFrame(f, kindAborted, id)
}

func isRead(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// An answerWriter is the http.ResponseWriter of a request on a trunk.
type answerWriter struct {
	header      http.Header
	text        bytes.Buffer // the head of the frame, and then the answer
	room        int          // how many more bytes the body may have; negative if it has too many
	wroteHeader bool
}

func (w *answerWriter) Header() http.Header { return w.header }

func (w *answerWriter) WriteHeader(status int) {
	if w.wroteHeader {
		return
	}
	w.wroteHeader = true
	w.text.WriteString("HTTP/1.1 " + strconv.Itoa(status) + "\r\n")
	_ = w.header.Write(&w.text) // writing to a buffer never fails
	w.text.WriteString("\r\n")
}

func (w *answerWriter) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.room -= len(b)
	if w.room < 0 {
		return 0, errTooLarge
	}
	return w.text.Write(b)
}
