package call

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// This file describes what a call asks for, and renders that in two forms: as a plain HTTP request (route, setHeaders),
// or as a line on a stream (line).

// A Request describes one call of the API. Set Short for an operation that a stream can carry, and otherwise Method and
// Path.
type Request struct {
	Method string
	Path   string // escaped, with the query
	Short  Short  // zero unless a stream can carry the operation
	Body   []byte // JSON, or the value of a put

	// ReadOnly is true if the call changes nothing, so it needs no idempotency key.
	ReadOnly bool
	// Stale is true if Path asks for a stale read. An answer is then accepted only if it reports the node's lag.
	Stale bool
	// Key is an idempotency key that the application has chosen. If it is empty, the call creates one.
	Key string
	// Check, if set, is called before each attempt. An error ends the call.
	Check func() error
	// Cleanup is true for a release or a cancel. Such a call gets one short attempt even if its context is done.
	Cleanup bool
	// NoHedging switches hedging off: an overdue attempt is closed before the next one starts.
	NoHedging bool
	// Ambiguous404 is true if the call may have been applied even though its last attempt got a 404. For example, an
	// earlier attempt may itself have removed the thing that is now not found.
	Ambiguous404 bool
	// CanWait lets a node delay a renewal briefly, to put it into one log entry with other clients' renewals.
	CanWait bool

	// The remaining exported fields are only for an acquire.
	Wait     time.Duration                            // how long the acquire may wait in the queue
	WaitBody func(left time.Duration) ([]byte, error) // builds the body for the remaining wait; replaces Body if Wait is set
	// OnQueue, if set, is called before the acquire joins the queue. To learn whether it must queue, the call first
	// asks without waiting, under a separate idempotency key. So OnQueue requires Wait, and can't be combined with Key.
	OnQueue           func()
	TimeoutMultiplier retry.TimeoutMultiplier // lengthens the acquire's timeouts; Do updates it, so that a later call can reuse it

	document any // points to a value of the answer's type; attempts only use its type
}

// Short describes a short operation, which a stream can carry. If it is sent as a plain request instead, its method,
// path and headers are derived from these fields.
type Short struct {
	Op    string // such as wire.StreamOpPut
	Name  string // the name of the stored key or the lease
	Write Write
}

// Write has the conditions and attributes of a put, delete or fence.
type Write struct {
	Token       uint64  // the fencing token; 0 if there is none
	Guard       string  // the guard mode, "latest" or "held"; "" for the default
	Lease       string  // the lease that the token must belong to; may be ""
	IfVersion   *uint64 // the version that the key must have; 0 if it must not exist; nil for no condition
	ContentType string  // the media type of a put's value
	Open        bool    // a key that the write creates gets no owner
}

// Get returns the request for a read.
func Get(path string, query url.Values) Request {
	return Request{Method: http.MethodGet, Path: WithQuery(path, query), ReadOnly: true}
}

// Post returns the request for a change, without its body.
func Post(path string) Request { return Request{Method: http.MethodPost, Path: path} }

// Encode returns the JSON body of a request. It does not escape <, > and &, so that they don't make a name longer.
func Encode(document any) ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(document); err != nil {
		return nil, fmt.Errorf("encode the request: %w", err)
	}
	return bytes.TrimSpace(b.Bytes()), nil
}

// Escape percent-encodes a name for use in a URL path. It leaves "/" as it is, since that separates the name's
// segments.
func Escape(name string) string { return (&url.URL{Path: "/" + name}).EscapedPath()[1:] }

// LeasePath returns the path of a lease.
func LeasePath(name string) string { return "/v1/leases/" + Escape(name) }

// KeyPath returns the path of a key.
func KeyPath(key string) string { return "/v1/kv/" + Escape(key) }

// WithQuery appends query to path, unless query is empty.
func WithQuery(path string, query url.Values) string {
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

func (r *Request) isAcquire() bool { return r.Short.Op == wire.StreamOpAcquire }

// route returns the method and path of the plain request.
func (r *Request) route() (method, path string) {
	name := r.Short.Name
	switch op := r.Short.Op; op {
	case wire.StreamOpAcquire, wire.StreamOpRelease:
		return http.MethodPost, LeasePath(name) + "/" + op
	case wire.StreamOpGetLease:
		return http.MethodGet, LeasePath(name)
	case wire.StreamOpTxn:
		return http.MethodPost, "/v1/txn"
	case wire.StreamOpGet:
		return http.MethodGet, KeyPath(name)
	case wire.StreamOpPut:
		return http.MethodPut, KeyPath(name)
	case wire.StreamOpDelete:
		return http.MethodDelete, KeyPath(name)
	case wire.StreamOpFence:
		return http.MethodPost, KeyPath(name) + "/fence"
	}
	return r.Method, r.Path
}

// setHeaders adds the headers of the plain request.
func (r *Request) setHeaders(req *http.Request) {
	if r.CanWait {
		req.Header.Set(wire.HeaderCanWait, "true")
	}
	switch op := r.Short.Op; {
	case op == wire.StreamOpPut, op == wire.StreamOpDelete, op == wire.StreamOpFence:
		r.Short.Write.setHeaders(req.Header)
	case req.Method == http.MethodGet:
		req.Header.Set("Accept", "application/json")
	case req.Method == http.MethodPost:
		req.Header.Set("Content-Type", "application/json")
	}
}

// setHeaders adds a header for each field of w that is set.
func (w *Write) setHeaders(h http.Header) {
	if w.Token != 0 {
		h.Set(wire.HeaderFencingToken, strconv.FormatUint(w.Token, 10))
	}
	if w.Guard != "" {
		h.Set(wire.HeaderFencingGuard, w.Guard)
	}
	if w.Lease != "" {
		h.Set(wire.HeaderFencingLease, w.Lease)
	}
	if w.Open {
		h.Set(wire.HeaderFencingOpen, "true")
	}
	switch {
	case w.IfVersion == nil:
	case *w.IfVersion == 0: // the key must not exist yet
		h.Set("If-None-Match", "*")
	default:
		h.Set("If-Match", `"`+strconv.FormatUint(*w.IfVersion, 10)+`"`)
	}
	if w.ContentType != "" {
		h.Set("Content-Type", w.ContentType)
	}
}

// fitsStream reports whether the request may be sent on a stream. It must be a short operation that does not wait, and
// must mean the same there as it would in a plain request.
func (r *Request) fitsStream() bool {
	short, w := &r.Short, &r.Short.Write
	switch {
	case short.Op == "", r.Wait > 0: // not a short operation, or one that waits
		return false
	// If an acquire on a stream is granted after its caller has stopped waiting, the client cancels the grant. It must
	// not do that if the application chose the idempotency key (r.Key), because the application may still retry with
	// it.
	case r.isAcquire() && r.Key != "":
		return false
	// The body would be too long for a line, on which a value is sent in base64.
	case base64.StdEncoding.EncodedLen(len(r.Body)) >= wire.MaxStreamLine:
		return false
	// The name is missing (only a transaction needs none), or is not valid UTF-8, which JSON requires.
	case short.Name == "" && short.Op != wire.StreamOpTxn, !utf8.ValidString(short.Name):
		return false
	}
	// A plain request sends these strings as headers. If HTTP would refuse or alter one, the two forms would differ.
	return fitsHeader(r.Key) && fitsHeader(w.Lease) && fitsHeader(w.ContentType) && fitsHeader(w.Guard)
}

// fitsHeader reports whether s can be sent unchanged as the value of an HTTP header.
func fitsHeader(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] == 0x7f {
			return false
		}
	}
	return utf8.ValidString(s) && strings.Trim(s, " ") == s
}

// line returns the request as a line of a stream, with the given idempotency key.
func (r *Request) line(key string) wire.StreamRequest {
	w := &r.Short.Write
	line := wire.StreamRequest{Op: r.Short.Op, Name: r.Short.Name, IdempotencyKey: key, Token: w.Token, Open: w.Open, IfVersion: w.IfVersion}
	if r.Short.Op == wire.StreamOpPut {
		line.Value = r.Body
		line.ContentType = w.ContentType
	} else {
		line.Body = r.Body
	}
	if w.Guard != "" {
		line.Guard = &w.Guard
	}
	if w.Lease != "" {
		line.Lease = &w.Lease
	}
	return line
}
