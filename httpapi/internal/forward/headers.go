package forward

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/textproto"
	"net/url"
	"slices"
	"strings"

	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
)

// SchemeOfNodes is how nodes authenticate with each other, in the Authorization header.
const SchemeOfNodes = "Fencepost-Node"

// SignNode proves to another node that one of its cluster sends this request, for itself.
func SignNode(s *access.Source, r *http.Request) {
	var body []byte
	if r.GetBody != nil {
		if b, err := r.GetBody(); err == nil {
			body, _ = io.ReadAll(b) // of memory
		}
	}
	setProof(r.Header, s.Policy().Prove(access.Request{Method: r.Method, Host: r.URL.Host, Target: r.URL.RequestURI()}, "", body))
}

func setProof(h http.Header, p access.Proof) {
	h["Authorization"] = []string{SchemeOfNodes + " " + p.Basic}
	h[wire.HeaderSignatures] = []string{p.Extended}
	h[wire.HeaderClient] = []string{p.Client}
}

// RawTarget is the path and the query (with its question mark) of a request,
// byte for byte as they came. What net/url makes of a path can differ from it
// in bytes that need no escape, and a name must go out as it came in.
func RawTarget(r *http.Request) (path, query string) {
	target := r.RequestURI
	if !strings.HasPrefix(target, "/") { // absolute form, as to a proxy
		target = r.URL.EscapedPath()
		if r.URL.RawQuery != "" || r.URL.ForceQuery {
			target += "?" + r.URL.RawQuery
		}
	}
	if i := strings.IndexByte(target, '?'); i >= 0 {
		return target[:i], target[i:]
	}
	return target, ""
}

// outgoing builds the request for the next hop. It has the same path, query, headers and body as the client's request,
// and headers that identify this node. upload is used as the body if req.Streamed is true.
// Otherwise the body has been read already, and is in req.Content.
func (f *Forwarder) outgoing(ctx context.Context, req *Request, to peers.Route, upload io.Reader) (*http.Request, error) {
	leader, err := url.Parse(to.URL)
	if err != nil {
		return nil, err
	}
	path, query := RawTarget(req.Request)
	header := req.Header.Clone()
	dropHopByHop(header)
	header.Del("Expect") // the body is here
	// These headers claim a grant, or take a claim back. Only the node that sees the client may set them, and never the
	// client itself. So drop them, unless this node is relaying for another node.
	if !asksForRelay(req.Header) {
		header.Del(wire.HeaderClaim)
		header.Del(wire.HeaderUnclaim)
	}
	header.Del("Origin") // it was checked here, and would not fit there
	header.Del("Sec-Fetch-Site")
	to.Mark(header, req.Status.Name) // marks the request as forwarded by this node, or as one to relay
	header[wire.HeaderCluster] = []string{req.Status.ClusterID}
	header["X-Request-Id"] = []string{req.ID}
	if req.Key != "" { // this node has made an idempotency key for the request
		header[wire.HeaderIdempotencyKey] = []string{req.Key}
	}
	if _, ok := header["User-Agent"]; !ok {
		header["User-Agent"] = nil // not Go's either
	}
	out := &http.Request{
		Method: req.Method, Header: header, Host: leader.Host, Body: http.NoBody,
		// An opaque URL is written as it is; any other would be escaped anew.
		URL: &url.URL{Scheme: leader.Scheme, Host: leader.Host, Opaque: path + query},
	}
	if req.Streamed {
		out.Body, out.ContentLength = io.NopCloser(upload), req.ContentLength
	} else if len(req.Content) > 0 {
		out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(req.Content)), int64(len(req.Content))
	}
	if f.access != nil { // tell the other node who asks, and prove that a node says so
		header[wire.HeaderPrincipal] = []string{req.Principal}
		setProof(header, f.access.Policy().Prove(access.Request{
			Method: out.Method, Host: out.Host, Target: path + query, Principal: req.Principal,
		}, req.Client, req.Content))
	}
	return out.WithContext(ctx), nil
}

// passHeader replaces the headers of this node's answer by those of the node that answered.
func passHeader(own, answered http.Header) {
	dropHopByHop(answered)
	maps.DeleteFunc(own, func(name string, _ []string) bool { return !strings.HasPrefix(name, "Access-Control-") }) // of this node's client
	maps.Copy(own, answered)
}

// isHopByHop reports whether a header applies to one connection only, and so is not forwarded.
func isHopByHop(name string) bool {
	return slices.Contains([]string{"Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer",
		"Transfer-Encoding", "Upgrade", "Http2-Settings", "Content-Length"}, name)
}

func dropHopByHop(h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return isHopByHop(name) })
}

// CheckConnection refuses a request whose Connection header names any other header. HTTP
// has every node that forwards the request drop that one, and without its condition or
// fence it would be another request.
func CheckConnection(h http.Header) error {
	for _, list := range h["Connection"] {
		for name := range strings.SplitSeq(list, ",") {
			name = textproto.CanonicalMIMEHeaderKey(strings.TrimSpace(name))
			if len(h[name]) > 0 && !isHopByHop(name) {
				return problem.Invalid("Connection", "must not name "+problem.Excerpt(name, problem.MaxEcho)+": that header would be lost on the way to the leader")
			}
		}
	}
	return nil
}
