package call

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
	"fencepost/internal/endpointlist"
)

// This file reads error responses, and decides what each one means for its call: whether the call is decided, may be
// retried, or may have been applied.

// A Refusal is any response other than a success. Its Code is empty if the response is not from a node, but from a
// proxy, for example. Despite the name, not every Refusal means that nothing was changed: see verdict.
type Refusal struct {
	wire.Problem               // the JSON body of a node's error response: Status, Code, Detail and so on
	Node         string        // the name of the node that answered
	Leader       string        // the leader's URL, if that node knew it
	Index        uint64        // the log index that the answer reflects; 0 if the node did not report it
	Lag          time.Duration // the node's lag, if a stale read has found nothing

	Cluster string // the cluster's id; "" if the node did not report it
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("HTTP status %d %s: %s", r.Status, r.Code, cmp.Or(r.Detail, r.Title))
}

// verdict classifies the response by its status and code, as the table of promise P10 (honest answers) in
// docs/reference/promises.md does:
//
//   - Refused: no attempt of the call was applied.
//   - Rejected: this attempt was not applied, and a retry would fare no better.
//   - Unavailable: this attempt was not applied, and a retry may succeed.
//   - Unknown: this attempt may have been applied.
func (r *Refusal) verdict() retry.Verdict {
	switch r.Status {
	case http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity:
		if r.Code != "" { // from a node, not from a proxy
			return retry.Refused
		}
	case http.StatusUnauthorized, http.StatusForbidden:
		if r.withdrawn() {
			return retry.Refused
		}
	case http.StatusServiceUnavailable:
		// Code.HTTP returns the status that a node sends with the code. If that is 503, this 503 is a node's. A proxy's
		// 503 has no code, and gets the verdict Unknown below.
		if status, _ := r.Code.HTTP(); status == r.Status {
			return retry.Unavailable
		}
	}
	// A 5xx or an unexpected 2xx leaves the outcome unknown.
	if r.Status < http.StatusMultipleChoices || r.Status >= http.StatusInternalServerError {
		return retry.Unknown
	}
	return retry.Rejected
}

// withdrawn reports whether a node has removed the waiter from its queue because the waiter's access was revoked. Then
// no earlier attempt of the acquire is in effect either.
func (r *Refusal) withdrawn() bool {
	denied := r.Status == http.StatusUnauthorized || r.Status == http.StatusForbidden
	return denied && r.Reason == wire.ReasonCancelled
}

func (r *Refusal) tooManyRequests() bool { return r.Status == http.StatusTooManyRequests }

// judgeRefusal turns a refusal, from a stream or from a plain response, into the result of an attempt. Unless the
// refusal is the cluster's decision (verdict Refused), it marks the node as failed, so that the next attempt goes to
// another node. leader is the URL of the node to prefer next, or endpoints.NoHint.
func (c *Caller) judgeRefusal(node *endpoints.Endpoint, req *Request, refusal *Refusal, leader string) result {
	verdict := refusal.verdict()
	// For some requests, a 404 does not prove that no earlier attempt was applied. For example, that attempt may itself
	// have removed the thing that is now not found.
	if req.Ambiguous404 && refusal.Status == http.StatusNotFound {
		verdict = retry.Rejected
	}
	if verdict == retry.Refused {
		c.Nodes.MarkAnswered(node, leader)
	} else {
		c.Nodes.MarkFailed(node, leader)
	}
	return failed(verdict, requestSent, refusal)
}

// readRefusal parses a response other than 200. If the response is not from a node, the Refusal's Detail says who may
// have sent it.
func readRefusal(node *endpoints.Endpoint, resp *http.Response, body []byte) *Refusal {
	r := &Refusal{Node: resp.Header.Get(wire.HeaderNode), Leader: resp.Header.Get(wire.HeaderLeader), Index: Index(resp)}
	r.Cluster = resp.Header.Get(wire.HeaderCluster)
	if strings.HasPrefix(resp.Header.Get("Content-Type"), wire.ContentTypeProblem) {
		err := json.Unmarshal(body, &r.Problem)
		if err != nil {
			r.Problem = wire.Problem{}
		}
	}
	r.Status = resp.StatusCode
	// A code or a node's name shows that a node sent the response, so there is no other sender to describe. Describing
	// one also needs resp.Request, which the application's own transport may leave nil.
	if r.Code != "" || r.Node != "" || resp.Request == nil {
		return r
	}
	if endpointlist.RefusesPlainHTTP(resp, body) {
		r.Detail = fmt.Sprintf("the server at %s accepts only TLS: write its endpoint with https://", resp.Request.URL.Host)
		return r
	}
	r.Detail = cmp.Or(http.StatusText(r.Status), "an answer") + " from " + otherSender(node, resp)
	return r
}

// otherSender describes, for an error message, who may have sent a response that is not from a node.
func otherSender(node *endpoints.Endpoint, resp *http.Response) string {
	if resp.Request == nil { // the application's transport need not set it
		return fmt.Sprintf("a proxy or other server at %s, not from fencepost", node.URL)
	}
	proxy := node.HTTP.DescribeProxy(resp.Request)
	if proxy != "" && resp.TLS == nil { // a response that came over TLS can't be from the https_proxy, which only tunnels
		return fmt.Sprintf("%s, not from fencepost; to bypass the proxy, add %s to no_proxy", proxy, resp.Request.URL.Hostname())
	}
	return fmt.Sprintf("a proxy or other server at %s, not from fencepost", resp.Request.URL.Host)
}

// Index returns the log index that a response reflects, or 0 if the response has no such header.
func Index(resp *http.Response) uint64 {
	index, _ := strconv.ParseUint(resp.Header.Get(wire.HeaderIndex), 10, 64)
	return index
}

// wouldQueue is for the refusal of an acquire that did not wait. It reports whether the same acquire with a wait would
// have joined the queue: the lease is held by somebody else, or held with a different number of slots.
func (r *Refusal) wouldQueue() bool {
	return r.Code == wire.CodeLeaseHeld || r.Code == wire.CodeSlotsDiffer
}
