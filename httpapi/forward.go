package httpapi

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/cluster/certs"
	"fencepost/httpapi/wire"
)

const (
	dialBound       = 2 * time.Second
	answerBound     = 30 * time.Second // for the header of the answer; see exchange.patience
	claimBound      = 2 * time.Second  // for the leader's word that the client may be answered
	idlePerNode     = 512              // connections kept for the next burst
	maxAnswerBytes  = 4 << 20          // of a mutation: documents, no values
	idleConnections = 90 * time.Second
)

func newNodeTransport(secure *certs.Source) *http.Transport {
	t := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: dialBound}).DialContext,
		MaxIdleConns:        0, // bounded per host, and hosts are few
		MaxIdleConnsPerHost: idlePerNode,
		IdleConnTimeout:     idleConnections,
		DisableCompression:  true, // the answer is passed on as it comes
	}
	if secure != nil {
		t.DialTLSContext = secure.DialTLS(dialBound)
	}
	return t
}

// forwarded says whether another node has forwarded this request.
func (x *exchange) forwarded() bool { return len(x.r.Header[wire.HeaderForwarded]) > 0 }

// elsewhere answers a request that only the leader can, if this node is not the
// leader; it returns false if it is. The body has been read, unless it is streamed.
func (x *exchange) elsewhere(mutation bool) bool {
	if x.keyIsOurs {
		x.makeKey()
	}
	switch {
	case x.status.IsLeader:
		return false
	case x.forwarded():
		x.refuse(wire.CodeNoLeader, "the node that was taken for the leader is none; a request is forwarded once")
	case x.status.LeaderURL == "":
		x.refuse(wire.CodeNoLeader, "")
	case x.streamed && x.h.access != nil:
		x.refuse(wire.CodeNoLeader, "with permissions, a backup has to be sent to the leader itself: "+x.status.LeaderURL)
	case len(x.r.Header[wire.HeaderRoute]) > 0: // "local": ServeHTTP lets nothing else through
		path, query := rawTarget(x.r)
		x.w.Header()["Location"] = []string{strings.TrimSuffix(x.status.LeaderURL, "/") + path + query}
		x.w.Header()["Content-Length"] = []string{"0"}
		x.w.WriteHeader(http.StatusTemporaryRedirect)
	default:
		x.forward(mutation)
	}
	return true
}

// forward passes the request on to the leader and its answer back.
//
// A failure is 503 only if no connection was made: from the moment that the
// transport has one, bytes may be on their way, and a mutation's outcome is
// unknown. The transport may by itself repeat a request on a new connection when
// an idle one turns out to be broken, but it keeps the rules here intact: it
// repeats what may have been written only if it carries an Idempotency-Key and
// no body that it cannot rewind, under that same key; and the note that there
// has been a connection outlives the repetition, so that its refused dial is not
// taken for the whole story. Likewise an answer that says "not accepted" speaks of
// the repetition alone.
func (x *exchange) forward(mutation bool) {
	if x.patience > 0 && x.place != nil && x.place.Stop() {
		x.place.Reset(forwardedWait)
	}
	var connections atomic.Int32                      // counted by the transport's goroutine
	watched, end := context.WithCancel(x.r.Context()) // ends when the client leaves,
	defer end()
	leader := x.status.LeaderURL
	if x.moves {
		leader = whoeverLeads
	}
	defer x.h.underway.add(leader, end)() // when another node leads,
	ctx := httptrace.WithClientTrace(watched, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { connections.Add(1) },
	})
	upload := &countedUpload{r: x.r.Body}
	if x.streamed {
		upload.size = x.r.ContentLength
	}
	out, err := x.outgoing(ctx, upload)
	if err != nil {
		x.failed(err, mutation) // nothing was sent; the leader's address is no URL
		return
	}
	late := time.AfterFunc(answerBound+x.patience, end) // and when the leader does not answer
	resp, err := x.h.nodes.Transport.RoundTrip(out)
	late.Stop()
	if err != nil {
		x.h.log.Debug("forward to the leader", "request_id", x.id, "leader", x.status.LeaderURL, "connections", connections.Load(), "error", err)
		x.notForwarded(mutation && connections.Load() > 0 && !upload.halfSent())
		return
	}
	defer resp.Body.Close()
	if resp.Header.Get(wire.HeaderNode) == "" {
		// Whoever listens there is no fencepost; its 404 says nothing about leases.
		x.notForwarded(mutation)
		return
	}
	if mutation {
		expired := resp.StatusCode == http.StatusGone && x.keyIsOurs
		late := resp.StatusCode == http.StatusServiceUnavailable || resp.StatusCode == http.StatusTooManyRequests || expired
		switch {
		case late && connections.Load() > 1:
			x.notForwarded(true)
			return
		case expired:
			x.refuse(wire.CodeOverloaded, tooLateToAsk)
			return
		}
		x.passWhole(resp)
		return
	}
	x.passHeader(resp)
	if resp.ContentLength >= 0 {
		x.w.Header()["Content-Length"] = []string{strconv.FormatInt(resp.ContentLength, 10)}
	}
	x.w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(&x.w, resp.Body); err != nil {
		panic(http.ErrAbortHandler) // so that half an answer does not look whole
	}
}

func (x *exchange) notForwarded(unknown bool) {
	if unknown {
		x.refuse(wire.CodeOutcomeUnknown, "the connection to the leader broke: repeat it with the same Idempotency-Key to learn what became of it")
		return
	}
	x.refuse(wire.CodeNoLeader, "the leader cannot be reached")
}

// passWhole passes on the answer to a mutation once all of it is here: one that
// breaks off leaves the outcome unknown.
func (x *exchange) passWhole(resp *http.Response) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes+1))
	if err != nil || len(body) > maxAnswerBytes || !x.claimed(resp.Header[wire.HeaderClaim]) {
		x.notForwarded(true)
		return
	}
	delete(resp.Header, wire.HeaderClaim)
	x.passHeader(resp)
	x.w.Header()["Content-Length"] = []string{strconv.Itoa(len(body))}
	x.w.WriteHeader(resp.StatusCode)
	_, _ = x.w.Write(body) // a client that is gone cannot be told so
}

// claimed tells the leader, if it wants to know, that the client is there and will be
// answered with the lease. False: the leader may cancel it.
func (x *exchange) claimed(attempt []string) bool {
	if len(attempt) == 0 || x.clientGone() {
		return len(attempt) == 0
	}
	if x.tellLeader(wire.HeaderClaim, attempt) && !x.clientGone() {
		return true
	}
	x.tellLeader(wire.HeaderUnclaim, attempt) // if that fails, the lease lives for its TTL
	return false
}

// clientGone reports whether the client has disconnected.
func (x *exchange) clientGone() bool {
	return x.r.Context().Err() != nil || hungUp(connectionOf(x.r.Context()))
}

// tellLeader repeats a request with one more header, whether or not the client is still here.
func (x *exchange) tellLeader(header string, value []string) bool {
	ctx, end := context.WithTimeout(context.WithoutCancel(x.r.Context()), claimBound)
	defer end()
	defer x.h.underway.add(x.status.LeaderURL, end)()
	out, err := x.outgoing(ctx, nil)
	if err != nil {
		return false
	}
	out.Header[header] = value
	resp, err := x.h.nodes.Transport.RoundTrip(out)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxDrain) // so that the connection can be used again
	return resp.StatusCode == http.StatusOK
}

// passHeader replaces the headers of this node's answer by those of the node
// that answered.
func (x *exchange) passHeader(resp *http.Response) {
	dropHopByHop(resp.Header)
	h := x.w.Header()
	maps.DeleteFunc(h, func(name string, _ []string) bool { return !strings.HasPrefix(name, "Access-Control-") }) // of this node's client
	for name, values := range resp.Header {
		h[name] = values
	}
}

// outgoing is the request for the leader: the same bytes of path and query, the
// same headers and body, and who forwards it.
// upload is its body, if that is streamed.
func (x *exchange) outgoing(ctx context.Context, upload io.Reader) (*http.Request, error) {
	leader, err := url.Parse(x.status.LeaderURL)
	if err != nil {
		return nil, err
	}
	path, query := rawTarget(x.r)
	header := x.r.Header.Clone()
	dropHopByHop(header)
	header.Del("Expect") // the body is here
	header.Del(wire.HeaderClaim)
	header.Del(wire.HeaderUnclaim)
	header.Del("Origin") // it was checked here, and would not fit there
	header.Del("Sec-Fetch-Site")
	header[wire.HeaderForwarded] = []string{x.status.Name}
	header["X-Request-Id"] = []string{x.id}
	if x.key != "" {
		header[wire.HeaderIdempotencyKey] = []string{x.key}
	}
	if _, ok := header["User-Agent"]; !ok {
		header["User-Agent"] = nil // not Go's either
	}
	out := &http.Request{
		Method: x.r.Method, Header: header, Host: leader.Host, Body: http.NoBody,
		// An opaque URL is written as it is; any other would be escaped anew.
		URL: &url.URL{Scheme: leader.Scheme, Host: leader.Host, Opaque: path + query},
	}
	if x.streamed {
		out.Body, out.ContentLength = io.NopCloser(upload), x.r.ContentLength
	} else if len(x.body) > 0 {
		out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(x.body)), int64(len(x.body))
	}
	x.onBehalf(out, path+query)
	return out.WithContext(ctx), nil
}

// ofConnection says whether a header speaks of one connection only, and is not passed on.
func ofConnection(name string) bool {
	switch name {
	case "Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer",
		"Transfer-Encoding", "Upgrade", "Http2-Settings", "Content-Length":
		return true
	}
	return false
}

func dropHopByHop(h http.Header) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return ofConnection(name) })
}

// checkConnection refuses a request whose Connection header names any other header. HTTP
// has every node that forwards the request drop that one, and without its condition or
// fence it would be another request.
func (x *exchange) checkConnection() bool {
	for _, list := range x.r.Header["Connection"] {
		for name := range strings.SplitSeq(list, ",") {
			name = textproto.CanonicalMIMEHeaderKey(strings.TrimSpace(name))
			if len(x.r.Header[name]) > 0 && !ofConnection(name) {
				return x.invalid("Connection", "must not name "+name+": that header would be lost on the way to the leader")
			}
		}
	}
	return true
}
