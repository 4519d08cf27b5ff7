package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"fencepost/cluster/certs"
	"fencepost/httpapi/wire"
)

const (
	// StatusPath is where a node describes itself to the others.
	StatusPath = "/v1/cluster/formation"
	// ReadIndexPath reads a lease named "read-index", which need not exist. It serves as a linearizable read that
	// leaders of every version answer.
	ReadIndexPath = "/v1/leases/read-index"

	maxAnswerBytes = 4 << 20
	// minShortTimeout is what ShortTimeout returns on a network without latency.
	minShortTimeout = 500 * time.Millisecond
	// coldRoundTrips is how many round trips a request takes on a new TLS connection.
	coldRoundTrips = 3
)

// A Client calls the other nodes' APIs. It is also the http.RoundTripper for forwarded requests.
// It is safe for concurrent use.
type Client struct {
	*pool // the connections, kept separately for each host

	onStatus func(url string, s Status) // may be nil
	sign     func(*http.Request)        // adds this node's credentials to a request; may be nil
	timeout  time.Duration

	mu        sync.Mutex            // guards latencies
	latencies map[string]latencyLog // by host:port
}

// A latencyLog holds the durations of a node's last two status requests. ShortTimeout uses the shorter duration, so
// that a single stall doesn't raise it.
type latencyLog struct{ last, before time.Duration }

// failedLatency is logged for a failed request, so that an unresponsive node doesn't raise ShortTimeout.
const failedLatency time.Duration = 0

// NewClient returns a Client that gives each host its own copy of transport. If secure is not nil, new connections are
// made whenever its certificate files are reloaded. If sign is not nil, it is called to add this node's credentials to
// the requests of Send. If onStatus is not nil, it is called with each successful result of Status, and must not block.
func NewClient(transport http.RoundTripper, secure *certs.Source, sign func(*http.Request), timeout time.Duration, onStatus func(url string, s Status)) *Client {
	return &Client{pool: &pool{template: transport, secure: secure}, onStatus: onStatus, sign: sign, timeout: timeout, latencies: map[string]latencyLog{}}
}

// Timeout returns how long a node may take to answer before it counts as unresponsive.
func (c *Client) Timeout() time.Duration { return c.timeout }

// ShortTimeout returns a timeout for callers that would rather skip an unresponsive node than keep a user waiting. It
// is minShortTimeout plus the time that a request to the most distant node takes on a new connection, but at most
// Timeout.
func (c *Client) ShortTimeout() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	var longest time.Duration
	for _, l := range c.latencies {
		longest = max(longest, min(l.last, l.before))
	}
	return min(minShortTimeout+coldRoundTrips*longest, c.timeout)
}

func (c *Client) noteLatency(host string, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.latencies) >= maxHosts { // old hosts would otherwise pile up as members move
		clear(c.latencies)
	}
	c.latencies[host] = latencyLog{last: took, before: c.latencies[host].last}
}

// Send sends a request with this node's own credentials to the node at the URL base. The body is JSON, or nil.
func (c *Client) Send(ctx context.Context, method, base, path string, header http.Header, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(base, "/")+path, body)
	if err != nil {
		return nil, err
	}
	if header != nil {
		req.Header = header
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if c.sign != nil {
		c.sign(req)
	}
	// Use the connections for long requests, whose dials are never delayed, so that this request doesn't queue behind
	// forwarded ones.
	return (&http.Client{Transport: c.ForLongRequests()}).Do(req)
}

// get sends a GET request with the Client's timeout, and returns the response and its body.
func (c *Client) get(ctx context.Context, base, path string, header http.Header) (*http.Response, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	resp, err := c.Send(ctx, http.MethodGet, base, path, header, nil)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes))
	return resp, body, err
}

// Status is a node's description of itself, as served at StatusPath. It has the fields of cluster.PeerStatus that this
// package needs.
type Status struct {
	Name            string       `json:"name"`
	ID              string       `json:"id"`
	RaftAddr        string       `json:"raft_addr"`
	HTTPAddr        string       `json:"http_addr"`         // the host:port that it advertises for its API
	ClusterID       string       `json:"cluster_id"`        // "" if it is in no cluster
	Boot            string       `json:"boot"`              // a random id that is new at each start
	Index           uint64       `json:"index"`             // the public index of its last applied entry
	LastContactMS   int64        `json:"last_contact_ms"`   // how long ago it heard from the leader
	Removed         bool         `json:"removed"`           // it was removed from its cluster
	LeaderCheck     *LeaderCheck `json:"leader_check"`      // whether it reaches the leader's addresses, or nil
	Problem         string       `json:"problem"`           // what is wrong with it, or ""
	FormerClusterID string       `json:"former_cluster_id"` // on a recovered node, its cluster before the recovery
	FormerID        string       `json:"former_id"`         // on a recovered node, its id before the recovery
	ReplacedBy      string       `json:"replaced_by"`       // the new cluster's id, if a recovery has replaced its cluster

	LeaderURL string `json:"-"` // the leader's URL according to that node, or "" if it knows no leader
	Document  []byte `json:"-"` // the complete JSON body
}

// Status asks the node at the URL base to describe itself.
//
// If the request fails, or the node that answers advertises another address, the connections to base may lead to the
// wrong node. Status then drops them, so that later requests dial again.
func (c *Client) Status(ctx context.Context, base string) (Status, error) {
	host := hostOf(base)
	began := time.Now()
	s, err := c.readStatus(ctx, base)
	switch {
	case err == nil:
		c.noteLatency(host, time.Since(began))
		if c.onStatus != nil {
			c.onStatus(base, s)
		}
	case ctx.Err() != nil: // the caller has cancelled or timed out, which says nothing about the node
		return s, err
	default:
		c.noteLatency(host, failedLatency)
		// A node that still answers forwarded requests is only slow, and new connections would slow it further.
		if c.answeredSince(host, began) {
			return s, err
		}
	}
	if err != nil || s.HTTPAddr != host {
		c.dropConnections(host)
	}
	return s, err
}

func (c *Client) readStatus(ctx context.Context, base string) (Status, error) {
	resp, body, err := c.get(ctx, base, StatusPath, nil)
	switch {
	case err != nil:
		return Status{}, err
	case resp.StatusCode == http.StatusUnauthorized:
		return Status{}, fmt.Errorf("%s answered %s: it is of another cluster, or has another node_secret", base, resp.Status)
	case resp.StatusCode != http.StatusOK:
		return Status{}, fmt.Errorf("%s answered %s", base, resp.Status)
	}
	s := Status{LeaderURL: resp.Header.Get(wire.HeaderLeader), Document: body}
	if err := json.Unmarshal(body, &s); err != nil {
		return Status{}, err
	}
	return s, nil
}

// Version returns the version that the node at the URL base is running, or "" if it does not say. It reads the node's
// metrics, because in released versions all else shows the member's stored record, which is stale after an upgrade.
func (c *Client) Version(ctx context.Context, base string) string {
	_, metrics, _ := c.get(ctx, base, "/metrics", nil) // after an error, nothing matches
	_, rest, _ := strings.Cut(string(metrics), "\nfencepost_build_info{version=\"")
	version, _, _ := strings.Cut(rest, `"`)
	return version
}

// hostOf returns the host:port of a URL, or "" if the URL is invalid.
func hostOf(base string) string {
	u, err := url.Parse(base)
	if err != nil {
		return ""
	}
	return u.Host
}
