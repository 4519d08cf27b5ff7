package trunk

import (
	"encoding/binary"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// This file encodes the payloads of frames, which takes a third of the time that HTTP's own syntax would. A payload is
// a series of texts, each preceded by its length in two bytes, and then the body. The texts are these:
//   - for a request, its method, target and host; for an answer, its status;
//   - a name and a value for each header;
//   - an empty text.

// withTexts returns f with texts appended. A text whose length doesn't fit two bytes exceeds the limit on frames, too.
func (f frame) withTexts(texts ...string) frame {
	for _, text := range texts {
		f = append(binary.BigEndian.AppendUint16(f, uint16(len(text))), text...)
	}
	return f
}

func (f frame) withHeader(h http.Header) frame {
	for name, values := range h {
		for _, value := range values {
			f = f.withTexts(name, value)
		}
	}
	return f.withTexts("")
}

// A parser reads a payload. Once it is malformed, all further texts are empty.
type parser struct {
	rest      string
	malformed bool
}

func (p *parser) text() (text string) {
	end := 2
	if len(p.rest) >= end {
		end += int(p.rest[0])<<8 | int(p.rest[1])
	}
	if len(p.rest) < end {
		*p = parser{malformed: true}
		return ""
	}
	text, p.rest = p.rest[2:end], p.rest[end:]
	return text
}

// usualHeaders is how many headers a message usually has at most.
const usualHeaders = 8

func (p *parser) header() http.Header {
	h := make(http.Header, usualHeaders)
	first := make([]string, usualHeaders) // the first values of the first headers share this allocation
	for name := p.text(); name != ""; name = p.text() {
		values := h[name]
		if values == nil && len(first) > 0 {
			values, first = first[:0:1], first[1:]
		}
		h[name] = append(values, p.text())
	}
	return h
}

func (p *parser) body() io.ReadCloser { return io.NopCloser(strings.NewReader(p.rest)) }

// requestFrame returns the frame for r, whose body is in memory. Its id is not set yet.
func requestFrame(r *http.Request) (frame, error) {
	const usualBytes = 768 // without the body
	f := newFrame(make([]byte, 0, usualBytes+r.ContentLength), kindRequest, 0)
	f = f.withTexts(r.Method, r.URL.RequestURI(), r.Host).withHeader(r.Header)
	bodyAt := len(f)
	f = append(f, make([]byte, r.ContentLength)...)
	_, err := io.ReadFull(r.Body, f[bodyAt:])
	f.seal()
	return f, err
}

func parseRequest(payload string) (r http.Request, ok bool) {
	p := parser{rest: payload}
	r = http.Request{Method: p.text(), RequestURI: p.text(), Host: p.text(), Header: p.header(), ProtoMajor: 1, ProtoMinor: 1}
	r.Body, r.ContentLength = p.body(), int64(len(p.rest))
	var err error
	r.URL, err = url.ParseRequestURI(r.RequestURI)
	return r, err == nil && !p.malformed
}

func parseAnswer(payload string) (resp *http.Response, ok bool) {
	p := parser{rest: payload}
	status, err := strconv.Atoi(p.text())
	resp = &http.Response{StatusCode: status, Header: p.header(), Body: p.body(), ContentLength: -1}
	if length := resp.Header["Content-Length"]; length != nil && err == nil { // for a HEAD, it is not that of the body
		resp.ContentLength, err = strconv.ParseInt(length[0], 10, 64)
	}
	return resp, err == nil && !p.malformed
}
