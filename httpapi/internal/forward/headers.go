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

// This file builds the request that is sent to the next hop, signs it, and copies the headers of its answer.
//
// If the cluster has permissions (an access.Source), nodes sign their requests with a secret that they share.
// Policy.Prove computes those signatures. Its arguments are the request, the client's address, and the body.

// SchemeOfNodes is the scheme in the Authorization header with which nodes authenticate to each other.
const SchemeOfNodes = "Fencepost-Node"

// SignNode signs a request that this node sends for itself, not for a client. The signature proves to the receiver
// that the request comes from a node of its cluster.
func SignNode(s *access.Source, r *http.Request) {
	var body []byte
	if r.GetBody != nil {
		if b, err := r.GetBody(); err == nil {
			body, _ = io.ReadAll(b) // the body is in memory, so this can't fail
		}
	}
	// There is no client, so its address is "".
	setProof(r.Header, s.Policy().Prove(access.Request{Method: r.Method, Host: r.URL.Host, Target: r.URL.RequestURI()}, "", body))
}

// setProof puts the signatures into the headers. p.Basic has the time and the hash of the body.
// p.Extended has a signature for each secret that is in use, and those also cover p.Client, the client's address.
func setProof(h http.Header, p access.Proof) {
	h["Authorization"] = []string{SchemeOfNodes + " " + p.Basic}
	h[wire.HeaderSignatures] = []string{p.Extended}
	h[wire.HeaderClient] = []string{p.Client}
}

// RawTarget returns the path and the query (with its question mark) of a request, exactly as the client sent them. The
// path that net/url produces can differ in bytes that need no escape, and a name must be forwarded unchanged.
func RawTarget(r *http.Request) (path, query string) {
	target := r.RequestURI
	if !strings.HasPrefix(target, "/") { // an absolute URL, as clients send it to a proxy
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
	header.Del("Expect") // the client is already sending its body, or has sent it
	// These headers claim a grant, or take a claim back. Only the node that sees the client may set them, and never the
	// client itself. So drop them, unless this node is relaying for another node.
	if !asksForRelay(req.Header) {
		header.Del(wire.HeaderClaim)
		header.Del(wire.HeaderUnclaim)
	}
	// This node has checked the browser's origin. The check would fail at the leader, which has another address.
	header.Del("Origin")
	header.Del("Sec-Fetch-Site")
	to.Mark(header, req.Status.Name)
	header[wire.HeaderCluster] = []string{req.Status.ClusterID}
	header["X-Request-Id"] = []string{req.ID}
	if req.GeneratedKey != "" {
		header[wire.HeaderIdempotencyKey] = []string{req.GeneratedKey}
	}
	if _, ok := header["User-Agent"]; !ok {
		header["User-Agent"] = nil // keeps Go from adding its default
	}
	out := &http.Request{
		Method: req.Method, Header: header, Host: leader.Host, Body: http.NoBody,
		// An opaque URL is sent as it is. Any other would be escaped again.
		URL: &url.URL{Scheme: leader.Scheme, Host: leader.Host, Opaque: path + query},
	}
	if req.Streamed {
		out.Body, out.ContentLength = io.NopCloser(upload), req.ContentLength
	} else if len(req.Content) > 0 {
		out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(req.Content)), int64(len(req.Content))
	}
	if f.access != nil { // name the principal, and sign the request to prove that a node vouches for it
		header[wire.HeaderPrincipal] = []string{req.Principal}
		setProof(header, f.access.Policy().Prove(access.Request{
			Method: out.Method, Host: out.Host, Target: path + query, Principal: req.Principal,
		}, req.Client, req.Content))
	}
	return out.WithContext(ctx), nil
}

// passHeader replaces the headers of this node's answer (own) with those of the node that answered. It keeps only this
// node's CORS headers, which are meant for its client.
func passHeader(own, answered http.Header) {
	dropHopByHop(answered)
	maps.DeleteFunc(own, func(name string, _ []string) bool { return !strings.HasPrefix(name, "Access-Control-") })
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

// CheckConnection refuses a request such as one with "Connection: If-Match". HTTP requires a forwarding node to drop
// the headers that Connection names, so the leader would get the write without its condition. It is fine to name a
// header that the request doesn't have, or one that is hop-by-hop anyway.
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
