package sim

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A trunk is a connection that a follower's forwarded requests share. This file puts the simulator between each trunk
// and the leader's handler, where it counts the frames, and lets faults hold them back.

// These repeat the protocol of httpapi/internal/trunk, which can't be imported from here.
const (
	trunkPath      = "/v1/cluster/trunks/" // followed by the kind of traffic
	frameHeadBytes = 13                    // the payload's length in four bytes, the kind in one, and an id in eight
	frameKindAt    = 4
	requestKind    = 'Q'
	answerKinds    = "adx" // each request gets one frame of these
)

// These are counted as effects.
const (
	trunkCarried = "a request travels on a trunk"
	trunkRefused = "a node refuses a trunk"
)

// withoutTrunks is the share of boots in which a node refuses trunks, if the world has random faults. While such a node
// leads, each forwarded request has a connection of its own.
const withoutTrunks = 0.25

// serveTrunks wraps the handler of one boot of a node.
func (w *world) serveTrunks(next http.Handler) http.Handler {
	refuses := w.opts.Faults > 0 && w.float() < withoutTrunks
	return http.HandlerFunc(func(answer http.ResponseWriter, q *http.Request) {
		traffic, opensTrunk := strings.CutPrefix(q.URL.Path, trunkPath)
		switch {
		case !opensTrunk:
			next.ServeHTTP(answer, q)
		case refuses:
			w.effects.count(trunkRefused)
			http.NotFound(answer, q) // as release 0.13.0 does
		default:
			next.ServeHTTP(trunkOpening{answer, w, traffic}, q)
		}
	})
}

// A trunkOpening is the http.ResponseWriter of a request for a trunk.
type trunkOpening struct {
	http.ResponseWriter
	w       *world
	traffic string
}

func (o trunkOpening) Unwrap() http.ResponseWriter { return o.ResponseWriter }

// Hijack gives the handler a trunk in place of the socket.
func (o trunkOpening) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	socket, buffered, err := http.NewResponseController(o.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	input, feed := net.Pipe()
	t := &trunk{Conn: socket, traffic: o.traffic, input: input, toLeader: flow{to: feed}, toFollower: flow{to: socket}}
	o.w.trunks.add(t)
	go func() {
		defer o.w.trunks.remove(t)
		t.passFrames(o.w)
	}()
	return t, buffered, nil
}

// A trunk is the leader's end of such a connection.
type trunk struct {
	net.Conn             // the socket; closing it cuts the trunk
	traffic              string
	input                net.Conn // what the leader reads: the output of toLeader
	toLeader, toFollower flow

	unanswered atomic.Int64 // requests that the follower has sent, and the leader has not answered
	disturbed  atomic.Bool  // a fault has taken the trunk, so others must leave it alone
}

// passFrames passes the follower's frames on to the leader, until either of them closes the trunk.
func (t *trunk) passFrames(w *world) {
	defer t.toLeader.Close()
	frames := bufio.NewReader(t.Conn)
	for {
		head, err := frames.Peek(frameHeadBytes)
		if err != nil {
			return
		}
		frame := make([]byte, frameBytes(head))
		if _, err := io.ReadFull(frames, frame); err != nil {
			return
		}
		if frame[frameKindAt] == requestKind {
			t.unanswered.Add(1)
			w.effects.count(trunkCarried)
			w.lateMessages.mayWithhold(t, frame)
		}
		if _, err := t.toLeader.Write(frame); err != nil {
			return
		}
	}
}

func frameBytes(head []byte) int { return frameHeadBytes + int(binary.BigEndian.Uint32(head)) }

// isFrame reports whether p begins with a frame, and not with an HTTP request. A frame's length begins with a zero.
func isFrame(p []byte) bool { return len(p) > 0 && p[0] == 0 }

// Write takes whole frames.
func (t *trunk) Write(p []byte) (int, error) {
	for frames := p; len(frames) > 0; frames = frames[frameBytes(frames):] {
		if strings.IndexByte(answerKinds, frames[frameKindAt]) >= 0 {
			t.unanswered.Add(-1)
		}
	}
	return t.toFollower.Write(p)
}

func (t *trunk) Read(p []byte) (int, error)         { return t.input.Read(p) }
func (t *trunk) SetReadDeadline(at time.Time) error { return t.input.SetReadDeadline(at) }

func (t *trunk) Close() error {
	t.input.Close()
	return t.toFollower.Close()
}

// trunks lists the trunks that their followers have open.
type trunks struct {
	mu   sync.Mutex // guards open
	open []*trunk
}

func (ts *trunks) add(t *trunk) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.open = append(ts.open, t)
}

func (ts *trunks) remove(t *trunk) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.open = slices.DeleteFunc(ts.open, func(other *trunk) bool { return other == t })
}

func (ts *trunks) all() []*trunk {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return slices.Clone(ts.open)
}
