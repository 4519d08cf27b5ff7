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

	"fencepost/cluster"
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

// elsewhere answers a request that only the leader can, if this node is not the
// leader; it returns false if it is. The body has been read, unless it is streamed.
func (x *exchange) elsewhere(mutation bool) bool {
	if x.status.IsLeader {
		x.fitKey(hop{})
		return false
	}
	switch next := x.nextHop(); {
	case next.url == "" && x.forwarded():
		x.refuse(wire.CodeNoLeader, "the node that was taken for the leader is none, and may not forward the request again")
	case next.url == "":
		x.refuse(wire.CodeNoLeader, "")
	case x.streamed && x.h.access != nil:
		x.refuse(wire.CodeNoLeader, "with permissions, a backup has to be sent to the leader itself: "+next.leader)
	case len(x.r.Header[wire.HeaderRoute]) > 0: // "local": ServeHTTP lets nothing else through
		path, query := rawTarget(x.r)
		x.w.Header()["Location"] = []string{strings.TrimSuffix(next.leader, "/") + path + query}
		x.w.Header()["Content-Length"] = []string{"0"}
		x.w.WriteHeader(http.StatusTemporaryRedirect)
	default:
		x.forwardOrDetour(next, mutation)
	}
	return true
}

// forward passes the request on to the leader that Raft knows.
func (x *exchange) forward(mutation bool) { x.forwardOrDetour(directHop(x.status.LeaderURL), mutation) }

// forwardOrDetour tries one more hop if the request has surely changed nothing on the first.
func (x *exchange) forwardOrDetour(to hop, mutation bool) {
	if x.forwardTo(to, mutation) {
		return
	}
	if !x.clientGone() {
		if other := x.otherHop(to); other.url != "" && x.forwardTo(other, mutation) {
			return
		}
	}
	x.notForwarded(false)
}

// forwardTo passes the request on and its answer back. False: it has not answered, nothing was
// changed, and the request can be sent again.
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
func (x *exchange) forwardTo(to hop, mutation bool) (answered bool) {
	x.fitKey(to)
	if x.patience > 0 && x.place != nil && x.place.Stop() {
		x.place.Reset(forwardedWait)
	}
	var connections atomic.Int32                      // counted by the transport's goroutine
	watched, end := context.WithCancel(x.r.Context()) // ends when the client leaves,
	defer end()
	leader := to.url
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
	out, err := x.outgoing(ctx, to, upload)
	if err != nil {
		x.failed(err, mutation) // nothing was sent; the leader's address is no URL
		return true
	}
	late := time.AfterFunc(answerBound+x.patience, end) // and when the leader does not answer
	resp, err := x.h.nodes.Transport.RoundTrip(out)
	late.Stop()
	if err != nil {
		x.h.log.Debug("forward to the leader", "request_id", x.id, "to", to.url, "connections", connections.Load(), "error", err)
		if !mutation || connections.Load() == 0 {
			return false
		}
		x.notForwarded(!upload.halfSent())
		return true
	}
	defer resp.Body.Close()
	if resp.Header.Get(wire.HeaderNode) == "" {
		// Whoever listens there is no fencepost; its 404 says nothing about leases.
		x.notForwarded(mutation)
		return true
	}
	if !mutation {
		x.passStream(resp)
		return true
	}
	expired := resp.StatusCode == http.StatusGone && x.keyIsOurs
	notAccepted := resp.StatusCode == http.StatusServiceUnavailable || resp.StatusCode == http.StatusTooManyRequests || expired
	switch {
	case notAccepted && connections.Load() > 1:
		x.notForwarded(true)
	case expired:
		x.refuse(wire.CodeOverloaded, tooLateToAsk)
	default:
		x.passWhole(to, resp)
	}
	return true
}

// passStream passes on the answer to a read as it comes.
func (x *exchange) passStream(resp *http.Response) {
	if index, _ := wholeNumber(resp.Header.Get(wire.HeaderIndex)); index < x.leastIndex && resp.StatusCode == http.StatusOK {
		x.failed(cluster.ErrCatchingUp, false)
		return
	}
	x.passHeader(resp)
	if resp.ContentLength >= 0 {
		x.w.Header()["Content-Length"] = []string{strconv.FormatInt(resp.ContentLength, 10)}
	}
	var to io.Writer = &x.w
	if x.route.template == "/v1/watch" && resp.StatusCode == http.StatusOK {
		x.beginWatch()
		to = forwardedWatch{x}
	} else {
		x.w.WriteHeader(resp.StatusCode)
	}
	if _, err := io.Copy(to, resp.Body); err != nil {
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
func (x *exchange) passWhole(from hop, resp *http.Response) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes+1))
	if err != nil || len(body) > maxAnswerBytes || !x.claimed(from, resp.Header) {
		x.notForwarded(true)
		return
	}
	x.passHeader(resp)
	x.w.Header()["Content-Length"] = []string{strconv.Itoa(len(body))}
	x.w.WriteHeader(resp.StatusCode)
	_, _ = x.w.Write(body) // a client that is gone cannot be told so
}

// claimed tells the leader, if it wants to know, that the client is there and will be
// answered with the lease. False: the leader may cancel it. A relay can't see the client, and leaves
// the claim to the node that can.
func (x *exchange) claimed(from hop, grant http.Header) bool {
	attempt := grant[wire.HeaderClaim]
	if len(attempt) == 0 || x.relays() {
		return true
	}
	delete(grant, wire.HeaderClaim)
	if x.clientGone() {
		return false
	}
	if x.tellLeader(from, wire.HeaderClaim, attempt) == grant.Get(wire.HeaderNode) && !x.clientGone() {
		return true
	}
	x.tellLeader(from, wire.HeaderUnclaim, attempt) // if that fails, the lease lives for its TTL
	return false
}

// clientGone reports whether the client has disconnected.
func (x *exchange) clientGone() bool {
	return x.r.Context().Err() != nil || hungUp(connectionOf(x.r.Context()))
}

// tellLeader repeats a request with one more header, whether or not the client is still here.
// It returns the name of the node that has agreed, if any: a relay may have a new leader by now.
func (x *exchange) tellLeader(to hop, header string, value []string) (agreed string) {
	ctx, end := context.WithTimeout(context.WithoutCancel(x.r.Context()), claimBound)
	defer end()
	defer x.h.underway.add(to.url, end)()
	out, err := x.outgoing(ctx, to, nil)
	if err != nil {
		return ""
	}
	out.Header[header] = value
	resp, err := x.h.nodes.Transport.RoundTrip(out)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxDrain) // so that the connection can be used again
	if resp.StatusCode != http.StatusOK {
		return ""
	}
	return resp.Header.Get(wire.HeaderNode)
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
func (x *exchange) outgoing(ctx context.Context, to hop, upload io.Reader) (*http.Request, error) {
	leader, err := url.Parse(to.url)
	if err != nil {
		return nil, err
	}
	path, query := rawTarget(x.r)
	header := x.r.Header.Clone()
	dropHopByHop(header)
	header.Del("Expect") // the body is here
	if !x.relays() {
		header.Del(wire.HeaderClaim)
		header.Del(wire.HeaderUnclaim)
	}
	header.Del("Origin") // it was checked here, and would not fit there
	header.Del("Sec-Fetch-Site")
	to.mark(header, x.status.Name)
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
