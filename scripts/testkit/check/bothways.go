package check

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"fencepost/httpapi/wire"
)

const (
	openTimeout = 2 * time.Second
	reopenPause = 100 * time.Millisecond // after a refusal, as by a follower
	maxInFlight = 1024                   // on one stream; more go as plain requests
)

var errStreamBroke = errors.New("the stream broke")

// BothWays returns a transport that sends about half of the short requests as lines on a stream, where the
// node grants one. It draws anew for each attempt, so retries change their way. The Go client uses no
// stream with a caller's transport; put this one below the Recorder's. Each auth token gets its own streams.
func BothWays(next http.RoundTripper, seed uint64) http.RoundTripper {
	return &bothWays{next: next, rng: rand.New(rand.NewPCG(seed, 0)), streams: map[streamID]*lineStream{}, notBefore: map[streamID]time.Time{}}
}

// WaysIn counts the answers that came on streams, and the requests that were answered both ways.
func WaysIn(h *History) *Verdict {
	type request struct {
		key, path string
		streamed  bool
	}
	streamed, crossed, seen := 0, 0, map[request]bool{}
	for _, x := range h.Exchanges {
		if x.Streamed() {
			streamed++
		}
		if x.Key == "" || x.End == 0 {
			continue
		}
		if seen[request{x.Key, x.Path, x.Streamed()}] = true; seen[request{x.Key, x.Path, !x.Streamed()}] {
			crossed++
		}
	}
	v := &Verdict{Name: "both ways in were used"}
	v.CountEach([]Counted{{"operations on streams", streamed}, {"retries that came the other way", crossed}})
	return v
}

// A streamID is a node's base URL, and the Authorization header with which the stream is opened.
type streamID struct{ base, authorization string }

type bothWays struct {
	next http.RoundTripper

	mu        sync.Mutex // guards what follows
	rng       *rand.Rand
	streams   map[streamID]*lineStream
	notBefore map[streamID]time.Time // when to ask again for one
}

func (t *bothWays) RoundTrip(q *http.Request) (*http.Response, error) {
	var body []byte
	if q.Body != nil {
		var err error
		body, err = io.ReadAll(q.Body)
		if q.Body.Close(); err != nil {
			return nil, err
		}
		q = q.Clone(q.Context())
		if q.Body = http.NoBody; len(body) > 0 {
			q.Body = io.NopCloser(bytes.NewReader(body))
		}
	}
	if line := lineOf(q, body); line != nil {
		if s := t.draw(streamID{q.URL.Scheme + "://" + q.URL.Host, q.Header.Get("Authorization")}); s != nil {
			if resp, err := s.call(q.Context(), line); resp != nil || err != nil {
				return resp, err
			}
		}
	}
	return t.next.RoundTrip(q)
}

// draw returns the stream for a request, or nil. A missing stream is opened in the background, so that a silent node delays nobody.
func (t *bothWays) draw(id streamID) *lineStream {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.streams[id]
	if s == nil || s.isRetired() {
		if now := time.Now(); !now.Before(t.notBefore[id]) {
			t.notBefore[id] = now.Add(2 * openTimeout)
			go t.open(id)
		}
		return nil
	}
	if t.rng.IntN(3) == 0 { // about half in all, since there are times without a stream
		return nil
	}
	return s
}

func (t *bothWays) open(id streamID) {
	ctx, cancel := context.WithTimeout(context.Background(), openTimeout)
	defer cancel()
	conn, header, err := OpenStream(ctx, t.next, id.base, func(q *http.Request) {
		if id.authorization != "" {
			q.Header.Set("Authorization", id.authorization)
		}
	})
	t.mu.Lock()
	t.notBefore[id] = time.Now().Add(reopenPause)
	old := t.streams[id]
	if err == nil {
		t.streams[id] = newLineStream(conn, header)
	}
	t.mu.Unlock()
	if old != nil {
		old.retire(0)
	}
}

// CloseIdleConnections also lets the streams end.
func (t *bothWays) CloseIdleConnections() {
	t.mu.Lock()
	streams := t.streams
	t.streams = map[streamID]*lineStream{}
	t.mu.Unlock()
	for _, s := range streams {
		s.retire(0)
	}
	if c, ok := t.next.(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

// OpenStream asks a node for a stream of operations, and returns it with the answer's headers.
// prepare, if not nil, adds credentials.
func OpenStream(ctx context.Context, rt http.RoundTripper, base string, prepare func(*http.Request)) (io.ReadWriteCloser, http.Header, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, base+wire.StreamPath, nil)
	if err != nil {
		return nil, nil, err
	}
	if q.Header = (http.Header{"Connection": {"Upgrade"}, "Upgrade": {wire.StreamProtocol}}); prepare != nil {
		prepare(q)
	}
	resp, err := rt.RoundTrip(q)
	if err != nil {
		return nil, nil, err
	}
	if conn, ok := resp.Body.(io.ReadWriteCloser); ok && resp.StatusCode == http.StatusSwitchingProtocols {
		return conn, resp.Header, nil
	}
	_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is used again
	resp.Body.Close()
	return nil, nil, errors.New("opening a stream: " + resp.Status)
}

// lineStream is a minimal client of one stream. Its goroutines end with the connection.
type lineStream struct {
	conn   io.ReadWriteCloser
	opened http.Header
	unsent chan []byte
	ended  chan struct{}
	polite bool // set before ended is closed: the node has said that it applied nothing unanswered

	mu      sync.Mutex // guards what follows
	lastID  uint64
	waiting map[uint64]chan *wire.StreamAnswer // each with a buffer of one
	retired bool                               // it takes no more, and is closed when nobody waits
}

func newLineStream(conn io.ReadWriteCloser, opened http.Header) *lineStream {
	s := &lineStream{conn: conn, opened: opened, unsent: make(chan []byte, maxInFlight), ended: make(chan struct{}), waiting: map[uint64]chan *wire.StreamAnswer{}}
	go s.read()
	go s.write()
	return s
}

// call returns neither a response nor an error if the request is to be sent as a plain one.
func (s *lineStream) call(ctx context.Context, l *wire.StreamRequest) (*http.Response, error) {
	answer := make(chan *wire.StreamAnswer, 1)
	s.mu.Lock()
	if s.retired || len(s.waiting) >= maxInFlight {
		s.mu.Unlock()
		return nil, nil
	}
	s.lastID++
	l.ID, s.waiting[s.lastID] = s.lastID, answer
	s.mu.Unlock()
	var line bytes.Buffer
	e := json.NewEncoder(&line)
	e.SetEscapeHTML(false) // a retry must have the same body
	if err := e.Encode(l); err != nil {
		s.retire(l.ID)
		return nil, err
	}
	s.unsent <- line.Bytes() // there is room for all that wait
	select {
	case a := <-answer:
		return s.response(l, a), nil
	case <-ctx.Done():
		s.retire(l.ID) // as a plain request's connection is closed
		return nil, ctx.Err()
	case <-s.ended:
	}
	switch {
	case len(answer) > 0:
		return s.response(l, <-answer), nil
	case s.polite:
		return nil, nil // if it was applied after all, the judges find an entry too many
	}
	return nil, errStreamBroke
}

func (s *lineStream) response(l *wire.StreamRequest, a *wire.StreamAnswer) *http.Response {
	if a.Problem != nil && a.Problem.Code == wire.CodeTooLarge {
		return nil
	}
	return responseOf(l.Op, a, s.opened)
}

func (s *lineStream) write() {
	for {
		select {
		case lines := <-s.unsent:
			for len(s.unsent) > 0 {
				lines = append(lines, <-s.unsent...)
			}
			if _, err := s.conn.Write(lines); err != nil {
				return // the reader may yet get the last line
			}
		case <-s.ended:
			return
		}
	}
}

func (s *lineStream) read() {
	defer close(s.ended)
	defer s.conn.Close()
	defer s.retire(0)
	for lines := bufio.NewReader(s.conn); ; {
		line, err := lines.ReadBytes('\n')
		a := new(wire.StreamAnswer)
		if err != nil || json.Unmarshal(line, a) != nil {
			return
		}
		if s.polite = a.ID == 0; s.polite {
			return
		}
		s.mu.Lock()
		answer := s.waiting[a.ID]
		delete(s.waiting, a.ID)
		drained := s.retired && len(s.waiting) == 0
		s.mu.Unlock()
		if answer != nil {
			answer <- a
		}
		if drained {
			return
		}
	}
}

// retire stops waiting for an id, if it is not 0, and closes the stream once nobody waits.
func (s *lineStream) retire(id uint64) {
	s.mu.Lock()
	delete(s.waiting, id)
	s.retired = true
	drained := len(s.waiting) == 0
	s.mu.Unlock()
	if drained {
		s.conn.Close()
	}
}

func (s *lineStream) isRetired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.retired
}
