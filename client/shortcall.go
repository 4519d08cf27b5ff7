package client

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"unicode/utf8"

	"fencepost/httpapi/wire"
)

// A short call has an op, so that it can go on a stream. It only gets its path and headers if it doesn't.

// shortCall is jsonCall for an operation on a name.
func shortCall(op, what, name string, body any) (*call, error) {
	b, err := encode(body)
	if err != nil {
		return nil, fmt.Errorf("%s: encode the request: %w", what, err)
	}
	return &call{op: op, what: what, name: name, body: b}, nil
}

// makePlain completes a short call as a plain request.
func (q *call) makePlain() {
	if q.method != "" {
		return
	}
	q.method, q.header = http.MethodPost, http.Header{"Content-Type": {"application/json"}}
	switch q.op {
	case wire.StreamOpAcquire, wire.StreamOpRelease:
		q.path = leasePath(q.name) + "/" + q.op
	case wire.StreamOpTxn:
		q.path = "/v1/txn"
	case wire.StreamOpPut:
		q.method, q.path, q.header = http.MethodPut, keyPath(q.name), q.write.header()
	case wire.StreamOpDelete:
		q.method, q.path, q.header = http.MethodDelete, keyPath(q.name), q.write.header()
	case wire.StreamOpFence:
		q.path, q.header = keyPath(q.name)+"/fence", q.write.header()
	case wire.StreamOpGet:
		q.method, q.path, q.header = http.MethodGet, keyPath(q.name), http.Header{"Accept": {"application/json"}}
	case wire.StreamOpGetLease:
		q.method, q.path, q.header = http.MethodGet, leasePath(q.name), http.Header{"Accept": {"application/json"}}
	}
}

// fitsStream says whether the call is short, and means the same in a line as in a path and headers.
func (q *call) fitsStream(key string) bool {
	w := &q.write
	return q.op != "" && q.waiting == nil && base64.StdEncoding.EncodedLen(len(q.body)) < wire.MaxStreamLine && (q.name != "" || q.op == wire.StreamOpTxn) &&
		utf8.ValidString(q.name) && fitsHeader(key) && fitsHeader(w.Lease) && fitsHeader(w.ContentType) && fitsHeader(string(w.Guard))
}

// fitsHeader says whether HTTP carries a text as it is.
func fitsHeader(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] == 0x7f {
			return false
		}
	}
	return utf8.ValidString(s) && strings.Trim(s, " ") == s
}

func (q *call) streamRequest(key string) wire.StreamRequest {
	w := &q.write
	r := wire.StreamRequest{Op: q.op, Name: q.name, IdempotencyKey: key, Token: w.Token, Open: w.Open, IfVersion: w.IfVersion}
	if q.op == wire.StreamOpPut {
		r.Value, r.ContentType = q.body, w.ContentType
	} else {
		r.Body = q.body
	}
	if w.Guard != "" {
		r.Guard = (*string)(&w.Guard)
	}
	if w.Lease != "" {
		r.Lease = &w.Lease
	}
	return r
}
