package httpapi

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

// rawStream is a client of a stream that sends whatever it is told.
type rawStream struct {
	t     *testing.T
	conn  net.Conn
	lines *bufio.Reader
}

// upgrade asks for a stream, on a connection in memory.
func (a *api) upgrade(headers ...string) (*rawStream, *http.Response) {
	a.t.Helper()
	p, server := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}, NewServer(a.handler)
	go server.Serve(p)
	conn, err := p.dial(a.t.Context(), "", "")
	if err != nil {
		a.t.Fatal(err)
	}
	a.t.Cleanup(func() { conn.Close(); server.Close() })
	r := httptest.NewRequest("GET", wire.StreamPath, nil)
	r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {wire.StreamProtocol}}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	go r.Write(conn)
	s := &rawStream{a.t, conn, bufio.NewReader(conn)}
	resp, err := http.ReadResponse(s.lines, r)
	if err != nil {
		a.t.Fatal(err)
	}
	return s, resp
}

func (a *api) openStream(headers ...string) *rawStream {
	a.t.Helper()
	s, resp := a.upgrade(headers...)
	if resp.StatusCode != http.StatusSwitchingProtocols {
		a.t.Fatalf("the upgrade got %s", resp.Status)
	}
	return s
}

// send sends a text, or a request, without waiting for the node to read it.
func (s *rawStream) send(line any) {
	text, ok := line.(string)
	if !ok {
		b, _ := json.Marshal(line)
		text = string(b)
	}
	go io.WriteString(s.conn, text+"\n")
}

func (s *rawStream) next() wire.StreamAnswer {
	s.t.Helper()
	var a wire.StreamAnswer
	line, err := s.lines.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &a)
	}
	if err != nil || (a.Problem == nil) == (a.Result == nil) {
		s.t.Fatalf("got %q, %v", line, err)
	}
	if a.Problem != nil && a.Problem.Detail == "" {
		s.t.Errorf("the refusal has no detail: %s", line)
	}
	return a
}

// ask sends a line, and checks the code of its answer; "" is a success.
func (s *rawStream) ask(line any, want wire.Code) wire.StreamAnswer {
	s.t.Helper()
	s.send(line)
	a := s.next()
	if got := cmp.Or(a.Problem, &wire.Problem{}); got.Code != want || a.ID == 0 {
		s.t.Fatalf("%v: got id %d, %+v, want %q", line, a.ID, got, want)
	}
	return a
}

// endsWith checks the last line, and that the connection is closed after it.
func (s *rawStream) endsWith(want wire.Code) *wire.Problem {
	s.t.Helper()
	a := s.next()
	if _, err := s.lines.ReadByte(); a.ID != 0 || a.Problem.Code != want || err != io.EOF {
		s.t.Fatalf("got id %d, %+v, then %v; want the end with %s", a.ID, a.Problem, err, want)
	}
	return a.Problem
}

// asLine is a plain request as an operation of a stream, if it can be one.
func (a *api) asLine(method, target, body string, headers ...string) (q wire.StreamRequest, ok bool) {
	r := httptest.NewRequest(method, target, nil)
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	route, name, err := a.handler.router.find(r, http.Header{}, &a.handler.limits)
	if err != nil || route.stream == "" {
		return q, false
	}
	q = wire.StreamRequest{ID: 1, Op: route.stream, Name: name, IdempotencyKey: r.Header.Get("Idempotency-Key")}
	switch q.Op {
	case wire.StreamOpAcquire, wire.StreamOpRelease, wire.StreamOpTxn:
		q.Body = []byte(body)
	case wire.StreamOpPut:
		q.Value, q.ContentType = []byte(body), r.Header.Get("Content-Type")
		fallthrough
	case wire.StreamOpDelete, wire.StreamOpFence:
		q.Token, _ = strconv.ParseUint(r.Header.Get(wire.HeaderFencingToken), 10, 64)
		q.Open = r.Header.Get(wire.HeaderFencingOpen) != ""
		if guard := r.Header.Get(wire.HeaderFencingGuard); guard != "" {
			q.Guard = &guard
		}
		if lease := r.Header.Get(wire.HeaderFencingLease); lease != "" {
			q.Lease = &lease
		}
		if tag := r.Header.Get("If-Match"); tag != "" || r.Header.Get("If-None-Match") != "" {
			version, _ := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64)
			q.IfVersion = &version
		}
	}
	return q, true
}

// statusOnStream is that of the upgrade if it is refused, else that of the operation.
func (a *api) statusOnStream(q wire.StreamRequest, headers ...string) int {
	a.t.Helper()
	s, resp := a.upgrade(headers...)
	defer s.conn.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return resp.StatusCode
	}
	s.send(q)
	return cmp.Or(s.next().Problem, &wire.Problem{Status: http.StatusOK}).Status
}
