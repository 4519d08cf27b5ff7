package forward

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
)

// errUnreached says that a hop has not answered, and that the request has changed nothing.
var errUnreached = errors.New("the leader cannot be reached")

// Forward answers a request that only the leader can, or returns why not.
func (f *Forwarder) Forward(w http.ResponseWriter, q *Request) error {
	switch next := f.nextHop(q); {
	case next.URL == "" && Forwarded(q.Header):
		return problem.New(wire.CodeNoLeader, "the node that was taken for the leader is none, and may not forward the request again")
	case next.URL == "":
		return cluster.ErrNoLeader
	case q.Streamed && f.access != nil:
		return problem.New(wire.CodeNoLeader, "with permissions, a backup has to be sent to the leader itself: "+next.Leader)
	case len(q.Header[wire.HeaderRoute]) > 0: // "local": the handler lets nothing else through
		path, query := RawTarget(q.Request)
		w.Header()["Location"] = []string{strings.TrimSuffix(next.Leader, "/") + path + query}
		w.Header()["Content-Length"] = []string{"0"}
		w.WriteHeader(http.StatusTemporaryRedirect)
		return nil
	default:
		return f.forwardOrDetour(w, q, next)
	}
}

// ToSuccessor is Forward for a leader that has just handed over. It also passes on a request that
// has been forwarded once: there is no other way to answer it.
func (f *Forwarder) ToSuccessor(w http.ResponseWriter, q *Request) error {
	if Forwarded(q.Header) && q.Status.LeaderURL != "" {
		return f.forwardOrDetour(w, q, peers.Direct(q.Status.LeaderURL))
	}
	return f.Forward(w, q)
}

// forwardOrDetour tries one more hop if the request has surely changed nothing on the first.
func (f *Forwarder) forwardOrDetour(w http.ResponseWriter, q *Request, to peers.Route) error {
	err := f.forwardTo(w, q, to)
	if errors.Is(err, errUnreached) && !connection.Gone(q.Context()) {
		if other := f.otherHop(q, to); other.URL != "" {
			err = f.forwardTo(w, q, other)
		}
	}
	if errors.Is(err, errUnreached) {
		return notForwarded(false)
	}
	return err
}

// forwardTo passes the request on and its answer back. errUnreached: nothing was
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
func (f *Forwarder) forwardTo(w http.ResponseWriter, q *Request, to peers.Route) error {
	f.makeKey(q, to)
	var connections atomic.Int32                    // counted by the transport's goroutine
	watched, end := context.WithCancel(q.Context()) // ends when the client leaves,
	defer end()
	leader := to.URL
	if q.Moves {
		leader = whoeverLeads
	}
	defer f.underway.add(leader, end)() // when another node leads,
	ctx := httptrace.WithClientTrace(watched, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { connections.Add(1) },
	})
	upload := &countedUpload{r: q.Body}
	if q.Streamed {
		upload.size = q.ContentLength
	}
	out, err := f.outgoing(ctx, q, to, upload)
	if err != nil {
		return err // nothing was sent; the leader's address is no URL
	}
	defer f.limitLingering(out.Header)()
	transport := f.transport
	if q.staysOpen() {
		transport = f.long
	}
	late := time.AfterFunc(AnswerBound+q.Patience, end) // and when the leader does not answer
	resp, err := transport.RoundTrip(out)
	late.Stop()
	if err != nil {
		f.log.Debug("forward to the leader", "request_id", q.ID, "to", to.URL, "connections", connections.Load(), "error", err)
		if !q.mutation() || connections.Load() == 0 {
			return errUnreached
		}
		return notForwarded(!upload.halfSent())
	}
	defer resp.Body.Close()
	expired := resp.StatusCode == http.StatusGone && q.KeyLife > 0
	notAccepted := resp.StatusCode == http.StatusServiceUnavailable || resp.StatusCode == http.StatusTooManyRequests || expired
	switch {
	case resp.Header.Get(wire.HeaderNode) == "": // whoever listens there is no fencepost; its 404 says nothing about leases
		return notForwarded(q.mutation())
	case OfOtherCluster(resp.Header, q.Status.ClusterID):
		if repeated := q.mutation() && connections.Load() > 1; repeated || q.Streamed {
			return notForwarded(repeated)
		}
		return errUnreached
	case resp.StatusCode == http.StatusUnauthorized && q.Principal != "": // the client's credentials were not sent, and are not at fault
		if q.mutation() && connections.Load() > 1 {
			return notForwarded(true)
		}
		return problem.New(wire.CodeNoLeader, "the leader does not accept this node's signature: their node_secret or their clocks differ")
	case !q.mutation():
		return passStream(w, q, resp)
	case notAccepted && connections.Load() > 1:
		return notForwarded(true)
	case expired:
		return problem.TooLateToAsk()
	}
	return f.passWhole(w, q, to, resp)
}

// passStream passes on the answer to a read as it comes.
func passStream(w http.ResponseWriter, q *Request, resp *http.Response) error {
	if index, _ := document.WholeNumber(resp.Header.Get(wire.HeaderIndex)); index < q.leastIndex && resp.StatusCode == http.StatusOK {
		return cluster.ErrCatchingUp
	}
	passHeader(w.Header(), resp.Header)
	if resp.ContentLength >= 0 {
		w.Header()["Content-Length"] = []string{strconv.FormatInt(resp.ContentLength, 10)}
	}
	var to io.Writer = w
	if q.Begin != nil && resp.StatusCode == http.StatusOK {
		to = q.Begin()
	} else {
		w.WriteHeader(resp.StatusCode)
	}
	if _, err := io.Copy(to, resp.Body); err != nil {
		panic(http.ErrAbortHandler) // so that half an answer does not look whole
	}
	return nil
}

func notForwarded(unknown bool) error {
	if unknown {
		return problem.New(wire.CodeOutcomeUnknown, "the connection to the leader broke, so the change may have been applied")
	}
	return problem.New(wire.CodeNoLeader, errUnreached.Error())
}

// passWhole passes on the answer to a mutation once all of it is here: one that
// breaks off leaves the outcome unknown.
func (f *Forwarder) passWhole(w http.ResponseWriter, q *Request, from peers.Route, resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes+1))
	if err != nil || len(body) > maxAnswerBytes || !f.claimed(q, from, resp.Header) {
		return notForwarded(true)
	}
	passHeader(w.Header(), resp.Header)
	w.Header()["Content-Length"] = []string{strconv.Itoa(len(body))}
	w.WriteHeader(resp.StatusCode)
	_, _ = w.Write(body) // a client that is gone cannot be told so
	return nil
}

// claimed tells the leader, if it wants to know, that the client is there and will be
// answered with the lease. False: the leader may cancel it. A relay can't see the client, and leaves
// the claim to the node that can.
func (f *Forwarder) claimed(q *Request, from peers.Route, grant http.Header) bool {
	attempt := grant[wire.HeaderClaim]
	if len(attempt) == 0 || relays(q.Header) {
		return true
	}
	delete(grant, wire.HeaderClaim)
	if connection.Gone(q.Context()) {
		return false
	}
	if f.tellLeader(q, from, wire.HeaderClaim, attempt) == grant.Get(wire.HeaderNode) && !connection.Gone(q.Context()) {
		return true
	}
	f.tellLeader(q, from, wire.HeaderUnclaim, attempt) // if that fails, the lease lives for its TTL
	return false
}

// Withdraw has the leader take a forwarded acquire out of the queue at once, after Forward has
// returned. False: it may still have its place, or the lease.
func (f *Forwarder) Withdraw(q *Request) bool {
	to := f.nextHop(q)
	return to.URL != "" && f.tellLeader(q, to, wire.HeaderUnclaim, []string{"0"}) != ""
}

// tellLeader repeats a request with one more header, whether or not the client is still here.
// It returns the name of the node that has agreed, if any: a relay may have a new leader by now.
func (f *Forwarder) tellLeader(q *Request, to peers.Route, header string, value []string) (agreed string) {
	ctx, end := context.WithTimeout(context.WithoutCancel(q.Context()), f.monitor.Client().Timeout())
	defer end()
	defer f.underway.add(to.URL, end)()
	out, err := f.outgoing(ctx, q, to, nil)
	if err != nil {
		return ""
	}
	out.Header[header] = value
	resp, err := f.transport.RoundTrip(out)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxAnswerBytes) // so that the connection can be used again
	if resp.StatusCode != http.StatusOK {
		return ""
	}
	return resp.Header.Get(wire.HeaderNode)
}

// countedUpload is a body that is passed on as it comes. The transport may go on reading
// it when the exchange with the leader is over.
type countedUpload struct {
	r    io.Reader
	size int64 // as announced; 0: of a body that is not streamed, -1: unknown
	n    atomic.Int64
}

func (u *countedUpload) Read(p []byte) (int, error) {
	n, err := u.r.Read(p)
	u.n.Add(int64(n))
	return n, err
}

// halfSent says that the leader surely has no whole body: a backup is verified to its end
// before it is restored, so nothing happened (P10), and "unknown" would send somebody on a
// search for nothing.
func (u *countedUpload) halfSent() bool { return u.n.Load() < u.size }
