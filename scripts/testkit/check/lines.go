package check

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"fencepost/httpapi/wire"
)

// The judges know only plain requests. This file translates between those and the lines of a stream,
// without the code of the client or the server.

// headerStreamed marks an answer that was a line of a stream. No node sends it.
const headerStreamed = "Answered-On-Stream"

// Streamed says whether the answer came on a stream of operations.
func (x *Exchange) Streamed() bool { return x.Told[headerStreamed] != "" }

// plainForm is the plain request of an operation: its path is prefix + name + suffix.
type plainForm struct{ op, method, prefix, suffix string }

var plainForms = []plainForm{
	{wire.StreamOpAcquire, http.MethodPost, "/v1/leases/", "/acquire"},
	{wire.StreamOpRelease, http.MethodPost, "/v1/leases/", "/release"},
	{wire.StreamOpGetLease, http.MethodGet, "/v1/leases/", ""},
	{wire.StreamOpPut, http.MethodPut, "/v1/kv/", ""},
	{wire.StreamOpDelete, http.MethodDelete, "/v1/kv/", ""},
	{wire.StreamOpFence, http.MethodPost, "/v1/kv/", "/fence"},
	{wire.StreamOpGet, http.MethodGet, "/v1/kv/", ""},
	{wire.StreamOpTxn, http.MethodPost, "/v1/txn", ""},
}

// lineOf is a plain request as a line without an id; nil if a stream can't carry it.
func lineOf(q *http.Request, body []byte) *wire.StreamRequest {
	h := q.Header
	l := &wire.StreamRequest{IdempotencyKey: h.Get(wire.HeaderIdempotencyKey)}
	for _, f := range plainForms {
		rest, begins := strings.CutPrefix(q.URL.Path, f.prefix)
		if name, ends := strings.CutSuffix(rest, f.suffix); begins && ends && q.Method == f.method {
			l.Op, l.Name = f.op, name
		}
	}
	if l.Op == "" || q.URL.RawQuery != "" || len(body) > wire.MaxStreamLine/2 {
		return nil
	}
	switch l.Op {
	case wire.StreamOpGet, wire.StreamOpGetLease:
		if h.Get("Accept") != "application/json" {
			return nil
		}
		return l
	case wire.StreamOpAcquire, wire.StreamOpRelease, wire.StreamOpTxn:
		var asked wire.AcquireRequest
		if json.Unmarshal(body, &asked) != nil || asked.WaitMS > 0 {
			return nil
		}
		l.Body = body
	case wire.StreamOpPut:
		l.Value, l.ContentType = body, h.Get("Content-Type")
	}
	if l.IdempotencyKey == "" {
		return nil
	}
	l.Token, _ = strconv.ParseUint(h.Get(wire.HeaderFencingToken), 10, 64)
	l.Open = h.Get(wire.HeaderFencingOpen) == "true"
	if guard := h.Get(wire.HeaderFencingGuard); guard != "" {
		l.Guard = &guard
	}
	if lease := h.Get(wire.HeaderFencingLease); lease != "" {
		l.Lease = &lease
	}
	if tag := h.Get("If-Match") + h.Get("If-None-Match"); tag != "" {
		version, _ := strconv.ParseUint(strings.Trim(tag, `"`), 10, 64) // * is 0
		l.IfVersion = &version
	}
	return l
}

// exchangeOf is the plain request that a line stands for.
func exchangeOf(l *wire.StreamRequest) *Exchange {
	x := &Exchange{Key: l.IdempotencyKey, Body: l.Body, Header: map[string]string{"Accept": "application/json"}}
	for _, f := range plainForms {
		if f.op == l.Op {
			x.Method, x.Path = f.method, (&url.URL{Path: f.prefix + l.Name + f.suffix}).EscapedPath()
		}
	}
	if l.Op == wire.StreamOpPut {
		x.Body, x.Header["Content-Type"] = l.Value, l.ContentType
	}
	if l.Token != 0 {
		x.Header[wire.HeaderFencingToken] = strconv.FormatUint(l.Token, 10)
	}
	if l.Open {
		x.Header[wire.HeaderFencingOpen] = "true"
	}
	if l.Guard != nil {
		x.Header[wire.HeaderFencingGuard] = *l.Guard
	}
	if l.Lease != nil {
		x.Header[wire.HeaderFencingLease] = *l.Lease
	}
	if l.IfVersion != nil && *l.IfVersion == 0 {
		x.Header["If-None-Match"] = "*"
	} else if l.IfVersion != nil {
		x.Header["If-Match"] = entityTag(*l.IfVersion)
	}
	return x
}

func entityTag(version uint64) string { return `"` + strconv.FormatUint(version, 10) + `"` }

// responseOf is the plain answer that a line stands for, given the headers that opened the stream.
// It is nil for a read of a deleted key: only a plain answer names that key's owner, which the judges need.
func responseOf(op string, a *wire.StreamAnswer, opened http.Header) *http.Response {
	status, body := http.StatusOK, []byte(a.Result)
	h := http.Header{"Content-Type": {"application/json"}, headerStreamed: {"true"}}
	h.Set(wire.HeaderIndex, strconv.FormatUint(a.Index, 10))
	h.Set(wire.HeaderNode, opened.Get(wire.HeaderNode))
	h.Set(wire.HeaderLeader, opened.Get(wire.HeaderLeader))
	var key wire.Key
	switch p := a.Problem; {
	case p != nil && op == wire.StreamOpGet && p.Watermark != nil:
		return nil
	case p != nil:
		status = p.Status
		body, _ = json.Marshal(p) // it was decoded from JSON
		h.Set("Content-Type", wire.ContentTypeProblem)
	case op == wire.StreamOpGet && json.Unmarshal(body, &key) == nil:
		h.Set("Etag", entityTag(key.Version))
		h.Set(wire.HeaderWatermark, strconv.FormatUint(key.Watermark, 10))
		h.Set(wire.HeaderFencingToken, strconv.FormatUint(key.Token, 10))
		h.Set(wire.HeaderFencingLease, key.Lease)
	}
	return &http.Response{StatusCode: status, Header: h, ContentLength: int64(len(body)), Body: io.NopCloser(bytes.NewReader(body))}
}
