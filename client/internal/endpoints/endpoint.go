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

// A node that was silent is avoided for firstPenalty, and for twice as long each further time.
const (
	firstPenalty = time.Second
	maxPenalty   = 15 * time.Second
)

// An Endpoint is one way to reach a node. A URL with a DNS name has an endpoint for each address.
type Endpoint struct {
	URL    string // http://host:port, perhaps with a path, without a slash at the end
	HTTP   *transport.Pool
	Stream *stream.Slot

	name string // the host, if the client resolves it; then HTTP connects only to addr

	// Guarded by the mutex of the Set.
	addr        string        // of name; "": not known yet
	failedAt    time.Time     // zero if it has not failed since it last answered
	penalty     retry.Backoff // begun if it was silent since it last answered
	avoidUntil  time.Time
	gone        bool // it is no member, and does not serve
	pinging     bool
	failedPings int       // in a row
	pingDue     time.Time // while it is a spare
	heardAt     time.Time // when a ping or a call was last answered
}

func newEndpoint(base string, pool *transport.Pool) *Endpoint {
	return &Endpoint{URL: base, HTTP: pool, Stream: stream.NewSlot(), penalty: retry.Backoff{First: firstPenalty, Max: maxPenalty}}
}

// Ping sends a GET without credentials, as to /livez, and returns the response without its body.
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

// statusError is the status of a response that is not 200.
type statusError int

func (s statusError) Error() string { return fmt.Sprintf("HTTP status %d", int(s)) }

// A Listing is the answer to a poll.
type Listing struct {
	*wire.Cluster
	digest string // of the members; an older node sends none
}

// Cluster returns the cluster's id, its clock and its members' addresses. The node asks nobody else.
func (e *Endpoint) Cluster(ctx context.Context) (*Listing, error) {
	req, err := e.HTTP.NewRequest(ctx, http.MethodGet, e.URL+"/v1/cluster?consistency=stale", nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set(wire.HeaderPrefer, wire.PreferMinimal)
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

// decodeMembers decodes only the fields that the client uses, since the whole status is slow to decode.
func decodeMembers(body []byte) (*wire.Cluster, error) {
	var list struct {
		ClusterID *string `json:"cluster_id"`
		Index     uint64  `json:"index"`
		ClockMS   uint64  `json:"clock_ms"`
		Removed   bool    `json:"removed"`
		Nodes     []struct {
			HTTPAddr string `json:"http_addr"`
		} `json:"nodes"`
	}
	if err := json.Unmarshal(body, &list); err != nil {
		return nil, err
	}
	if list.ClusterID == nil {
		return nil, errors.New("answer is not the API's: it has no cluster_id")
	}
	cluster := &wire.Cluster{ClusterID: *list.ClusterID, Index: list.Index, ClockMS: list.ClockMS, Removed: list.Removed}
	for _, node := range list.Nodes {
		cluster.Nodes = append(cluster.Nodes, wire.Node{HTTPAddr: node.HTTPAddr})
	}
	return cluster, nil
}

// closeIdle closes the endpoint's idle connections, and lets its stream end.
func (e *Endpoint) closeIdle() {
	e.Stream.Retire()
	e.HTTP.CloseIdle()
}

// The callers of the following methods hold the mutex of the Set.

func (e *Endpoint) markHealthy() {
	e.failedAt = time.Time{}
	e.penalty.Reset()
	e.avoidUntil = time.Time{}
	e.gone = false
}

// unresolved reports whether a request to this endpoint would have to wait for DNS.
func (e *Endpoint) unresolved() bool { return e.name != "" && e.addr == "" }

// lastFailure returns when the endpoint failed. One that is gone counts as having failed recently,
// so that members that have had time to recover come first.
func (e *Endpoint) lastFailure(now time.Time) time.Time {
	recently := now.Add(-maxPenalty)
	if e.gone && e.failedAt.Before(recently) {
		return recently
	}
	return e.failedAt
}

// isAmong reports whether one of the URLs has this endpoint's name or address.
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
