package endpoints

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"fencepost/client/internal/clock"
	"fencepost/client/internal/retry"
	"fencepost/client/internal/stream"
	"fencepost/client/internal/transport"
	"fencepost/httpapi/wire"
)

// After a node was unresponsive, it is avoided for firstPenalty. The time doubles with each repeat, up to maxPenalty.
const (
	firstPenalty = time.Second
	maxPenalty   = 15 * time.Second
)

// An Endpoint is one way to reach a node. A URL with a DNS name has an endpoint for each address.
type Endpoint struct {
	URL    string          // http://host:port, perhaps with a path, without a slash at the end
	HTTP   *transport.Pool // the endpoint's own connections
	Stream *stream.Slot    // holds the stream to the endpoint, if there is one

	// dnsName is the URL's host, if that is a DNS name which the client resolves itself. HTTP then connects only to
	// addr. Otherwise dnsName is "".
	dnsName string

	// Guarded by the mutex of the Set.
	addr        string        // the endpoint's IP address among those of dnsName; "" if not known yet
	failedAt    time.Time     // when it last failed; zero if it has not failed since it last answered
	penalty     retry.Backoff // its growing penalties; reset when it answers
	avoidUntil  time.Time     // the end of the current penalty
	gone        bool          // it is configured, but is not a member, and a ping of /readyz has failed
	pinging     bool          // a background ping is in flight
	failedPings int           // how many pings in a row have failed
	pingDue     time.Time     // when to ping it next, to keep its connection open while it is a spare
	unreachedAt time.Time     // when a call or a poll last got no answer from it; zero if one has got an answer since
	answeredAt  time.Time     // when it last answered a ping or a call
}

func newEndpoint(base string, pool *transport.Pool) *Endpoint {
	return &Endpoint{URL: base, HTTP: pool, Stream: stream.NewSlot(), penalty: retry.Backoff{First: firstPenalty, Max: maxPenalty}}
}

// Ping sends a GET for a path such as /livez, without the auth token. It returns the response, whose body is already
// closed.
func (e *Endpoint) Ping(ctx context.Context, path string, timeout time.Duration) (*http.Response, error) {
	ctx, limit := clock.WithTimeout(ctx, timeout)
	defer limit.Cancel(nil)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.URL+path, nil)
	if err != nil {
		return nil, err
	}
	resp, _, err := e.HTTP.Exchange(req)
	return resp, err
}

// A statusError reports a response whose HTTP status is not 200.
type statusError int

func (s statusError) Error() string { return fmt.Sprintf("HTTP status %d", int(s)) }

// A Listing is a node's answer to a request for the cluster's members.
type Listing struct {
	*wire.Cluster
	digest string // a digest of the members' addresses; "" if the node has sent none
}

// Cluster asks the node for the cluster's id, its clock and its members' addresses. It is a stale read, which the node
// answers without asking other nodes.
func (e *Endpoint) Cluster(ctx context.Context) (*Listing, error) {
	req, err := e.HTTP.NewRequest(ctx, http.MethodGet, e.URL+"/v1/cluster?consistency=stale", nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set(wire.HeaderPrefer, wire.PreferMinimal) // list the members without probing their health
	resp, body, err := e.HTTP.Exchange(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, statusError(resp.StatusCode)
	}
	cluster, err := decodeMembers(body)
	if err != nil {
		return nil, err
	}
	return &Listing{cluster, resp.Header.Get(wire.HeaderMembers)}, nil
}

// decodeMembers decodes the cluster's status, but only the fields that the client uses, since decoding all is slow.
func decodeMembers(body []byte) (*wire.Cluster, error) {
	var list struct {
		ClusterID *string `json:"cluster_id"`
		Index     uint64  `json:"index"`
		ClockMS   uint64  `json:"clock_ms"`
		Removed   bool    `json:"removed"` // the answering node was removed from the cluster
		Nodes     []struct {
			HTTPAddr string `json:"http_addr"`
		} `json:"nodes"`
	}
	if err := json.Unmarshal(body, &list); err != nil {
		return nil, err
	}
	if list.ClusterID == nil { // the answer is not from a fencepost node
		return nil, errors.New("answer is not the API's: it has no cluster_id")
	}
	cluster := &wire.Cluster{ClusterID: *list.ClusterID, Index: list.Index, ClockMS: list.ClockMS, Removed: list.Removed}
	for _, node := range list.Nodes {
		cluster.Nodes = append(cluster.Nodes, wire.Node{HTTPAddr: node.HTTPAddr})
	}
	return cluster, nil
}

// closeIdle closes the endpoint's idle connections. Its stream takes no new operations, and closes when it has drained.
func (e *Endpoint) closeIdle() {
	e.Stream.Retire()
	e.HTTP.CloseIdle()
}

// The callers of the following methods hold the mutex of the Set.

// markHealthy forgets the endpoint's failures, and ends its penalty.
func (e *Endpoint) markHealthy() {
	e.unreachedAt = time.Time{}
	e.failedAt = time.Time{}
	e.penalty.Reset()
	e.avoidUntil = time.Time{}
	e.gone = false
}

// awaitsDNS reports whether a request to this endpoint would have to wait for DNS.
func (e *Endpoint) awaitsDNS() bool { return e.dnsName != "" && e.addr == "" }

// lastFailure returns the time of the endpoint's last failure. When the Set fails over, it prefers the endpoint whose
// last failure is the oldest.
//
// For an endpoint that is gone, the result is never older than maxPenalty. So a member that failed longer ago than
// that, and has had time to recover, is preferred to it.
func (e *Endpoint) lastFailure(now time.Time) time.Time {
	recently := now.Add(-maxPenalty)
	if e.gone && e.failedAt.Before(recently) {
		return recently
	}
	return e.failedAt
}

// isAmong reports whether urls contains the endpoint's URL, either as it is, or with the IP address in place of the DNS
// name.
func (e *Endpoint) isAmong(urls []string) bool {
	if slices.Contains(urls, e.URL) {
		return true
	}
	u, err := url.Parse(e.URL)
	if err != nil || e.addr == "" {
		return false
	}
	return slices.Contains(urls, u.Scheme+"://"+net.JoinHostPort(e.addr, u.Port()))
}
