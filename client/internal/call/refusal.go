package call

import (
	"bytes"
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
)

// needsTLS begins what a node with TLS answers to plain HTTP. The words are those of net/http, so only a message depends on them.
const needsTLS = "Client sent an HTTP request to an HTTPS server"

// A Refusal is any answer but a success. It has no Code if it is not a node's.
type Refusal struct {
	wire.Problem
	Node   string        // that answered
	Leader string        // its URL, if that node knew it
	Index  uint64        // of the log, that the answer reflects; 0: not told
	Lag    time.Duration // of a stale read that has found nothing

	Cluster string // its id; "": not told
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("HTTP status %d %s: %s", r.Status, r.Code, cmp.Or(r.Detail, r.Title))
}

// verdict returns what a refusal says about its call. This is the table of promise P10.
func (r *Refusal) verdict() retry.Verdict {
	switch r.Status {
	case http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity:
		if r.Code != "" {
			return retry.Refused
		}
	case http.StatusUnauthorized, http.StatusForbidden:
		if r.withdrawn() {
			return retry.Refused
		}
	case http.StatusServiceUnavailable:
		if status, _ := r.Code.HTTP(); status == r.Status { // a proxy's 503 has none of our codes
			return retry.Unavailable
		}
	}
	if r.Status < http.StatusMultipleChoices || r.Status >= http.StatusInternalServerError {
		return retry.Unknown
	}
	return retry.Rejected
}

// withdrawn reports whether a node has taken a revoked waiter out of its queue. That settles all earlier attempts.
func (r *Refusal) withdrawn() bool {
	denied := r.Status == http.StatusUnauthorized || r.Status == http.StatusForbidden
	return denied && r.Reason == wire.ReasonCancelled
}

func (r *Refusal) busy() bool { return r.Status == http.StatusTooManyRequests }

// judge turns a refusal into the result of an attempt, whether it came on a stream or as a plain response.
// It moves on from the node, unless the refusal is the cluster's decision. leader is where to go next, or "".
func (c *Caller) judge(node *endpoints.Endpoint, req *Request, refusal *Refusal, leader string) result {
	verdict := refusal.verdict()
	if req.Ambiguous404 && refusal.Status == http.StatusNotFound {
		verdict = retry.Rejected
	}
	if verdict == retry.Refused {
		c.Nodes.MarkAnswered(node, leader)
	} else {
		c.Nodes.MarkFailed(node, leader)
	}
	return failed(verdict, true, refusal)
}

// readRefusal reads a response other than 200. If that is not a node's, the detail says who may have sent it.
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
	if r.Code != "" || r.Node != "" || resp.Request == nil {
		return r
	}
	if r.Status == http.StatusBadRequest && resp.Request.URL.Scheme == "http" && bytes.HasPrefix(body, []byte(needsTLS)) {
		r.Detail = fmt.Sprintf("the server at %s accepts only TLS: write its endpoint with https://", resp.Request.URL.Host)
		return r
	}
	r.Detail = cmp.Or(http.StatusText(r.Status), "an answer") + " from " + otherSender(node, resp)
	return r
}

// otherSender says who may have sent a response that is not a node's.
func otherSender(node *endpoints.Endpoint, resp *http.Response) string {
	if resp.Request == nil { // the application's transport need not tell
		return fmt.Sprintf("a proxy or other server at %s, not from fencepost", node.URL)
	}
	proxy := node.HTTP.Proxy(resp.Request)
	if proxy != "" && resp.TLS == nil { // a response within TLS can't be that of https_proxy
		return fmt.Sprintf("%s, not from fencepost; to bypass the proxy, add %s to no_proxy", proxy, resp.Request.URL.Hostname())
	}
	return fmt.Sprintf("a proxy or other server at %s, not from fencepost", resp.Request.URL.Host)
}

// Index returns the index of the log that a response reflects, or 0 if it does not tell.
func Index(resp *http.Response) uint64 {
	index, _ := strconv.ParseUint(resp.Header.Get(wire.HeaderIndex), 10, 64)
	return index
}

// wouldQueue reports whether an acquire was refused only because it did not wait.
func (r *Refusal) wouldQueue() bool {
	return r.Code == wire.CodeLeaseHeld || r.Code == wire.CodeSlotsDiffer
}
