package trunk

import (
	"bufio"
	"bytes"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

func framed(k kind, id uint64, payload string) []byte {
	f := append(newFrame(nil, k, id), payload...)
	f.seal()
	return f
}

func texts(all ...string) string { return string(frame(nil).withTexts(all...)) }

func addSeeds(f *testing.F) {
	request := framed(kindRequest, 1, texts("PUT", "/v1/kv/k", "n1", "Fencing-Token", "1", "")+"v")
	answer := framed(kindAnswer, 1, texts("200", "Content-Length", "2", "")+"{}")
	for _, seed := range [][]byte{
		request, answer, request[:20], slices.Concat(request, request), slices.Concat(answer, answer), {0xff, 0xff, 0xff, 0xff, 'Q', 0, 0, 0, 0, 0, 0, 0, 1},
		slices.Concat(request, framed(kindCancel, 1, ""), framed(kindPing, 0, ""), framed(kindRequest, 2, "")),
		slices.Concat(framed(kindPong, 0, ""), framed(kindDeclined, 1, ""), framed(kindAborted, 2, ""), framed(kindFarewell, 0, "")),
	} {
		f.Add(seed)
	}
}

// allFrames returns the frames at the start of input, and whether they are all of it.
func allFrames(input []byte) (frames []frame, whole bool) {
	r, size := bufio.NewReaderSize(bytes.NewReader(input), MaxAnswerBytes), 0
	for {
		f, err := readFrame(r)
		if err != nil {
			return frames, size == len(input)
		}
		frames = append(frames, slices.Clone(f))
		size += len(f)
	}
}

func FuzzFrames(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, input []byte) {
		frames, _ := allFrames(input)
		var again []byte
		for _, f := range frames {
			again = append(again, framed(f.kind(), f.id(), string(f.payload()))...)
		}
		if !bytes.HasPrefix(input, again) {
			t.Errorf("%q was read as %q", input, again)
		}
	})
}

// A payload that can be parsed means the same when it is encoded again.
func FuzzPayloads(f *testing.F) {
	f.Add(texts("PUT", "/v1/kv/k?a", "n1", "A", "1", "A", "", "") + "body")
	f.Add(texts("200", "Content-Length", "2", "") + "{}")
	f.Fuzz(func(t *testing.T, payload string) {
		parseAnswer(payload)
		r, ok := parseRequest(payload)
		if !ok {
			return
		}
		body, _ := io.ReadAll(r.Body)
		encoded := string(frame(nil).withTexts(r.Method, r.RequestURI, r.Host).withHeader(r.Header)) + string(body)
		again, ok := parseRequest(encoded)
		if !ok || len(encoded) != len(payload) || !maps.EqualFunc(r.Header, again.Header, slices.Equal) || again.ContentLength != int64(len(body)) {
			t.Errorf("%q was encoded as %q", payload, encoded)
		}
	})
}

// recordedSocket keeps what is written to it.
type recordedSocket struct {
	net.Conn
	written bytes.Buffer
}

func (s *recordedSocket) Write(b []byte) (int, error) { return s.written.Write(b) }

// Whatever a follower sends, the leader answers with frames, and no request twice.
func FuzzTheLeadersSide(f *testing.F) {
	addSeeds(f)
	s := NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }))
	defer s.Close()
	f.Fuzz(func(t *testing.T, input []byte) {
		_, pipe := net.Pipe()
		socket := &recordedSocket{Conn: pipe}
		upgrade := func() (net.Conn, io.Reader, error) { return socket, bytes.NewReader(input), nil }
		s.Serve(Opening{Request: httptest.NewRequest("GET", "/", nil), Traffic: Waits, Upgrade: upgrade, Recheck: func() error { return nil }})
		frames, whole := allFrames(socket.written.Bytes())
		if !whole {
			t.Errorf("the leader has written %q", &socket.written)
		}
		answered := map[uint64]bool{}
		for _, f := range frames {
			if f.id() != 0 && answered[f.id()] {
				t.Errorf("request %d was answered twice", f.id())
			}
			answered[f.id()] = true
		}
	})
}

// Whatever a leader sends, a request ends, and is sent plainly only if the leader has allowed that.
func FuzzTheFollowersSide(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, input []byte) {
		l := newLink(&Transport{Traffic: Ordinary}, nil)
		l.conn, l.writtenID = io.Discard, 1
		replies := l.start(t.Context(), newFrame(nil, kindRequest, 0))
		l.end(l.read(bufio.NewReaderSize(bytes.NewReader(input), MaxAnswerBytes)), 0)
		got := <-replies
		frames, _ := allFrames(input)
		allowed := slices.ContainsFunc(frames, func(f frame) bool { return f.kind() == kindFarewell || f.kind() == kindDeclined && f.id() == 1 })
		if got.kind == kindDeclined && !allowed || l.units != 0 {
			t.Errorf("got %+v, with %d units left", got, l.units)
		}
	})
}
