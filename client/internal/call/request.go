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

// A Request describes one call of the API. It has either Method and Path, or Short.
type Request struct {
	Method string
	Path   string // escaped, with the query
	Short  Short
	Body   []byte // JSON, or the value of a put

	// ReadOnly says that the call changes nothing, so it needs no idempotency key.
	ReadOnly bool
	// Stale says that Path asks for a stale read. Only an answer that tells its lag counts.
	Stale bool
	// Key is the application's own idempotency key. Without one, the call makes its own.
	Key string
	// Check, if set, is called before each attempt. An error ends the call.
	Check func() error
	// Cleanup says that the call gives something back. It gets one short attempt even if its context has ended.
	Cleanup bool
	// NoLateAnswer closes an attempt when it is overdue.
	NoLateAnswer bool
	// Ambiguous404 says that a 404 does not rule out that an earlier attempt was applied: an older
	// node may lack the route, or that attempt may have removed what the call names.
	Ambiguous404 bool
	// CanWait lets a renewal wait a little for those of other clients.
	CanWait bool

	// Only for an acquire:
	Wait     time.Duration                            // how long it may wait in the queue
	WaitBody func(left time.Duration) ([]byte, error) // replaces Body if Wait is set
	// OnQueue, if set, is called before the acquire queues. To find out that it has to, the call first asks
	// without waiting, under a key of its own. So OnQueue needs a Wait, and does not go with Key.
	OnQueue func()
	Stretch retry.Stretch // of its timeouts; Do updates it

	document any // has the type of the answer; attempts don't write to it
}

// Short describes an operation that can go on a stream. It only gets a path and headers if it doesn't.
type Short struct {
	Op    string // such as wire.StreamOpPut
	Name  string // of the key or lease
	Write Write
}

// Write has the conditions and attributes of a put, delete or fence.
type Write struct {
	Token       uint64
	Guard       string
	Lease       string
	IfVersion   *uint64
	ContentType string
	Open        bool
}

// Get returns the request for a read.
func Get(path string, query url.Values) Request {
	return Request{Method: http.MethodGet, Path: WithQuery(path, query), ReadOnly: true}
}

// Post returns the request for a change, without its body.
func Post(path string) Request { return Request{Method: http.MethodPost, Path: path} }

// Encode returns the JSON of a request. It leaves <, > and & as they are, so that a name takes no more bytes than it has.
func Encode(document any) ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(document); err != nil {
		return nil, fmt.Errorf("encode the request: %w", err)
	}
	return bytes.TrimSpace(b.Bytes()), nil
}

// Escape encodes a name for a path. A "/" separates its segments, and stays.
func Escape(name string) string { return (&url.URL{Path: "/" + name}).EscapedPath()[1:] }

// LeasePath returns the path of a lease.
func LeasePath(name string) string { return "/v1/leases/" + Escape(name) }

// KeyPath returns the path of a key.
func KeyPath(key string) string { return "/v1/kv/" + Escape(key) }

// WithQuery appends a query to a path, unless it is empty.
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
	case *w.IfVersion == 0:
		h.Set("If-None-Match", "*")
	default:
		h.Set("If-Match", `"`+strconv.FormatUint(*w.IfVersion, 10)+`"`)
	}
	if w.ContentType != "" {
		h.Set("Content-Type", w.ContentType)
	}
}

// fitsStream reports whether the request is short, and means the same in a line as in a path and headers.
func (r *Request) fitsStream() bool {
	short, w := &r.Short, &r.Short.Write
	switch {
	case short.Op == "", r.Wait > 0:
		return false
	case r.isAcquire() && r.Key != "": // the application may repeat it, so the client must not cancel a late grant
		return false
	case base64.StdEncoding.EncodedLen(len(r.Body)) >= wire.MaxStreamLine:
		return false
	case short.Name == "" && short.Op != wire.StreamOpTxn, !utf8.ValidString(short.Name):
		return false
	}
	return fitsHeader(r.Key) && fitsHeader(w.Lease) && fitsHeader(w.ContentType) && fitsHeader(w.Guard)
}

// fitsHeader reports whether HTTP carries a text as it is.
func fitsHeader(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] == 0x7f {
			return false
		}
	}
	return utf8.ValidString(s) && strings.Trim(s, " ") == s
}

// line returns the request as a line of a stream.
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
