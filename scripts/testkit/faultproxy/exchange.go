package faultproxy

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"fencepost/httpapi/wire"
)

// An Exchange is one request of a client, and what became of it.
type Exchange struct {
	*http.Request
	Content []byte // the request's body
	Front   *Front
	Arrived time.Time

	proxy  *Proxy
	w      http.ResponseWriter
	status atomic.Int64
	closed atomic.Bool

	mu      sync.Mutex // guards answers
	answers []*Answer
}

// An Answer is a complete response. Its status is 0 if the node gave none.
type Answer struct {
	Status int
	Header http.Header
	Body   []byte
	Close  bool // the client's connection ends with it
}

// Number returns a field of a JSON body, or 0 if there is no such number.
func (a *Answer) Number(field string) uint64 {
	var fields map[string]json.RawMessage
	var n uint64
	if json.Unmarshal(a.Body, &fields) != nil || json.Unmarshal(fields[field], &n) != nil {
		return 0
	}
	return n
}

// Key returns the request's Idempotency-Key.
func (x *Exchange) Key() string { return x.Header.Get(wire.HeaderIdempotencyKey) }

// Status returns the status that the client was sent, or 0.
func (x *Exchange) Status() int { return int(x.status.Load()) }

// Closed says whether the proxy has finished with the request.
func (x *Exchange) Closed() bool { return x.closed.Load() }

// Answers lists the node's answers so far. The client may have seen none of them.
func (x *Exchange) Answers() []*Answer {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.Clone(x.answers)
}

// Answer returns the node's latest answer. Its status is 0 if there is none yet.
func (x *Exchange) Answer() *Answer {
	answers := x.Answers()
	if len(answers) == 0 {
		return &Answer{}
	}
	return answers[len(answers)-1]
}

// Ask sends the request to the node, and gives up when ctx ends.
// It also works after the client has gone, which makes the request a late one.
func (x *Exchange) Ask(ctx context.Context) *Answer {
	return x.AskVia(ctx, x.proxy.config.Transport)
}

// AskVia is Ask with another transport.
func (x *Exchange) AskVia(ctx context.Context, transport http.RoundTripper) *Answer {
	resp, err := x.roundTrip(ctx, transport)
	if err != nil {
		return &Answer{}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return &Answer{}
	}
	a := &Answer{Status: resp.StatusCode, Header: resp.Header, Body: body}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.answers = append(x.answers, a)
	return a
}

func (x *Exchange) roundTrip(ctx context.Context, transport http.RoundTripper) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, x.Method, "http://"+x.Front.Node+x.URL.RequestURI(), bytes.NewReader(x.Content))
	if err != nil {
		return nil, err
	}
	r.Header = x.Header.Clone()
	r.Header.Del("Connection")
	return transport.RoundTrip(r)
}

// Reply sends an answer to the client. If its status is 0, Reply resets the connection.
func (x *Exchange) Reply(a *Answer) {
	if a.Status == 0 {
		Reset(x)
	}
	header, body := x.w.Header(), a.Body
	maps.Copy(header, a.Header)
	if x.proxy.config.HideNodes {
		body = x.hideNodes(header, body)
	}
	header.Del("Connection")
	if a.Close {
		header.Set("Connection", "close")
	}
	header.Set("Content-Length", strconv.Itoa(len(body)))
	// Record the status before sending: once the client has the answer, it may hang up, and the test may check.
	if x.Context().Err() == nil {
		x.status.Store(int64(a.Status))
	}
	x.w.WriteHeader(a.Status)
	x.w.Write(body)
	http.NewResponseController(x.w).Flush()
}

// hideNodes changes the leader hint in place, and returns the body with the members' addresses replaced.
func (x *Exchange) hideNodes(header http.Header, body []byte) []byte {
	leader := header.Get(wire.HeaderLeader)
	for _, f := range x.proxy.Fronts() {
		if leader == "http://"+f.Node {
			header.Set(wire.HeaderLeader, f.URL())
		}
		if x.URL.Path == "/v1/cluster" {
			body = bytes.ReplaceAll(body, []byte(`"`+f.Node+`"`), []byte(`"`+f.Address+`"`))
		}
	}
	return body
}

// SendEvents writes text as the next part of a stream of server-sent events, without asking the node.
// The first call also sends the header.
func (x *Exchange) SendEvents(text string) {
	x.w.Header().Set("Content-Type", wire.ContentTypeEvents)
	x.w.Header().Set(wire.HeaderNode, "n1")
	io.WriteString(x.w, text)
	http.NewResponseController(x.w).Flush()
}

// Stream relays a watch, in pieces that split characters. It stops when until is true of the
// bytes sent so far, or when the node ends the stream.
func (x *Exchange) Stream(until func(sent []byte) bool) {
	resp, err := x.roundTrip(x.Context(), x.proxy.config.Transport)
	if err != nil {
		Reset(x)
	}
	defer resp.Body.Close()
	resp.Header.Del("Connection")
	resp.Header.Del(wire.HeaderLeader)
	maps.Copy(x.w.Header(), resp.Header)
	x.w.WriteHeader(resp.StatusCode)
	out := http.NewResponseController(x.w)
	out.Flush()

	var sent []byte
	buffer := make([]byte, 4096)
	for err == nil {
		var n int
		n, err = resp.Body.Read(buffer)
		for _, b := range buffer[:n] {
			x.w.Write([]byte{b})
			sent = append(sent, b)
			if b >= utf8.RuneSelf {
				out.Flush()
			}
			if until(sent) {
				x.status.Store(int64(resp.StatusCode))
				out.Flush()
				return
			}
		}
		out.Flush()
	}
}
