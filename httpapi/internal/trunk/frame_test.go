package trunk

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"testing"
	"time"
)

// The length would be negative as an int of 32 bits.
func TestP15_AnOverlongFrameIsMalformed(t *testing.T) {
	head := []byte{0xff, 0xff, 0xff, 0xff, byte(kindRequest), 0, 0, 0, 0, 0, 0, 0, 1}
	if _, err := readFrame(bufio.NewReader(bytes.NewReader(head))); !errors.Is(err, errMalformed) {
		t.Errorf("got %v", err)
	}
}

// Its last header might be a condition.
func TestP15_ATruncatedRequestDoesNotRun(t *testing.T) {
	whole := texts("PUT", "/v1/kv/k", "n1", "If-Match", "1", "")
	for size := range len(whole) + 1 {
		if _, ok := parseRequest(whole[:size]); ok != (size == len(whole)) {
			t.Errorf("%q is accepted: %t", whole[:size], ok)
		}
	}
}

func TestP10_ATruncatedAnswerIsNone(t *testing.T) {
	withRig(t, Ordinary, func(t *testing.T, r *rig) {
		r.open(1)
		change := r.post("/wait/1m")
		r.current.receive(framed(kindAnswer, r.current.lastID, texts("503", "Fencepost-Node")))
		r.wantError("the change", change, ErrUnanswered)
	})
}

// Nothing would ever answer the request.
func TestALinkThatHasJustEndedTakesNoRequest(t *testing.T) {
	l := newLink(&Transport{Traffic: Ordinary}, nil)
	l.conn = io.Discard
	l.end(kindAborted, time.Minute)
	if l.start(t.Context(), newFrame(nil, kindRequest, 0)) != nil {
		t.Error("it has taken one")
	}
}
