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
	// ReadIndexPath is a linearizable read that leaders of every version answer. The lease need not exist.
	ReadIndexPath = "/v1/leases/read-index"

	maxAnswerBytes = 4 << 20
	// minShortTimeout is the ShortTimeout of a network without latency.
	minShortTimeout = 500 * time.Millisecond
	// coldRoundTrips are those of a request on a new connection with TLS.
	coldRoundTrips = 3
)

// A Client calls the other nodes' APIs. It is also the http.RoundTripper for forwarded requests.
// It is safe for concurrent use.
type Client struct {
	*pool
	// OnStatus, if set before the first call, is given each answer of Status. It must not block.
	OnStatus func(url string, s Status)

	sign    func(*http.Request)
	timeout time.Duration

	mu        sync.Mutex            // guards latencies
	latencies map[string]latencyLog // by host:port
}

// latencyLog has the durations of a node's last two answers. The shorter one counts, so that a single stall doesn't.
type latencyLog struct{ last, before time.Duration }

// NewClient makes a Client whose connections are like those of transport, and follow the files of
// secure. sign proves that a node sends a request. Both secure and sign may be nil.
func NewClient(transport http.RoundTripper, secure *certs.Source, sign func(*http.Request), timeout time.Duration) *Client {
	return &Client{pool: &pool{template: transport, secure: secure}, sign: sign, timeout: timeout, latencies: map[string]latencyLog{}}
}

// Timeout is how long a node may take to answer a question before it counts as silent.
func (c *Client) Timeout() time.Duration { return c.timeout }

// ShortTimeout is for a caller that would rather do without a silent node than keep a user waiting.
// It grows with the latency of the most distant node.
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
	if len(c.latencies) >= maxHosts {
		clear(c.latencies)
	}
	c.latencies[host] = latencyLog{last: took, before: c.latencies[host].last}
}

// Send sends a request in this node's own name. The body is JSON, or nil.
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
	return (&http.Client{Transport: c.ForLongRequests()}).Do(req) // it must not queue behind forwarded requests
}

// get returns an answer, and its body.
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

// Status is what this package reads of a node's description of itself, which is a cluster.PeerStatus.
type Status struct {
	Name            string       `json:"name"`
	ID              string       `json:"id"`
	RaftAddr        string       `json:"raft_addr"`
	HTTPAddr        string       `json:"http_addr"`
	ClusterID       string       `json:"cluster_id"`
	LastContactMS   int64        `json:"last_contact_ms"`
	Removed         bool         `json:"removed"`
	LeaderCheck     *LeaderCheck `json:"leader_check"`
	Problem         string       `json:"problem"`
	FormerClusterID string       `json:"former_cluster_id"`
	FormerID        string       `json:"former_id"`
	ReplacedBy      string       `json:"replaced_by"`

	LeaderURL string `json:"-"` // "": it knows no leader
	Document  []byte `json:"-"` // the whole description
}

// Status asks the node at a URL to describe itself. The connections to that URL are kept only if a
// node answers that advertises it.
func (c *Client) Status(ctx context.Context, base string) (Status, error) {
	host := hostOf(base)
	began := time.Now()
	s, err := c.readStatus(ctx, base)
	switch {
	case err == nil:
		c.noteLatency(host, time.Since(began))
		if c.OnStatus != nil {
			c.OnStatus(base, s)
		}
	case ctx.Err() != nil: // the caller has given up, which says nothing about the node
		return s, err
	default:
		c.noteLatency(host, 0)
		if c.answeredSince(host, began) { // the node is only slow, and new connections would slow it further
			return s, err
		}
	}
	if err != nil || s.HTTPAddr != host {
		c.redial(host)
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

// Voters returns the ids of the voters in the member list of the node at a URL. Every version tells them this way.
func (c *Client) Voters(ctx context.Context, base string) (ids []string, err error) {
	resp, body, err := c.get(ctx, base, "/v1/cluster?consistency=stale", http.Header{wire.HeaderPrefer: {wire.PreferMinimal}})
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answered %s", base, resp.Status)
	}
	var view wire.Cluster
	if err := json.Unmarshal(body, &view); err != nil {
		return nil, err
	}
	for _, n := range view.Nodes {
		if n.Role == wire.RoleVoter {
			ids = append(ids, n.ID)
		}
	}
	return ids, nil
}

func hostOf(base string) string {
	u, err := url.Parse(base)
	if err != nil {
		return ""
	}
	return u.Host
}
