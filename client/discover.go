package client

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// discoverAfter is how long a client has to live before it asks for the members: a
	// program that makes one call and ends does not need them.
	discoverAfter = 100 * time.Millisecond
	discoverBound = 10 * time.Second
	// A client in use asks again after the first pause, then less often, down to discoverEvery.
	// Members that did not answer are probed less and less often, down to maxProbePause.
	firstDiscovery = 500 * time.Millisecond
	discoverEvery  = 5 * time.Second
	maxProbePause  = 10 * time.Minute
	maxMembers     = 64
)

// membership is what the client was last told of the members. The mutex of endpoints guards it.
type membership struct {
	asking bool
	ask    schedule
	probe  schedule

	cluster string
	index   uint64
	urls    []string // sorted
	changed bool     // ever
}

// schedule has pauses that double.
type schedule struct {
	next  time.Time
	pause time.Duration
}

func (s *schedule) due(now time.Time, longest time.Duration) bool {
	if now.Before(s.next) {
		return false
	}
	s.pause = min(max(2*s.pause, firstDiscovery), longest)
	s.next = now.Add(s.pause)
	return true
}

// pick is whom to ask now.
func (c *Client) pick() *endpoint {
	c.follow()
	return c.nodes.pick()
}

// follow keeps the addresses and members current, in the background. Whatever uses the
// cluster for long calls it often: an idle client sends nothing.
func (c *Client) follow() {
	s, now := &c.nodes, time.Now()
	s.mu.Lock()
	names, members := s.lookupDue(now), !s.members.asking && s.members.ask.due(now, discoverEvery)
	s.members.asking = s.members.asking || members
	s.mu.Unlock()
	if names {
		c.refreshNames()
	}
	if members {
		c.keep.start(func() {
			c.discover(c.keep.life)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.members.asking = false
		})
	}
}

func (c *Client) discover(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, discoverBound)
	defer cancel()
	t := time.NewTimer(discoverAfter)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
		return
	}
	n := c.nodes.pick()
	told, err := c.cluster(ctx, n)
	var e *Error
	if errors.As(err, &e) && e.Status < http.StatusInternalServerError {
		return // we may not ask
	}
	if err != nil || told.Removed {
		c.nodes.failed(n, false, "") // between renewals, nothing else would leave this node
	} else if c.nodes.told(told, memberURLs(n.base, told)) {
		c.meet(ctx, n.base, told)
	}
}

// told notes the members, and says whether to meet them now. Several endpoints of which none
// is a member's own address are gateways: the client stays with them until the members change.
func (s *endpoints) told(c *wire.Cluster, urls []string) (meet bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := &s.members
	if len(urls) == 0 || c.ClusterID == m.cluster && c.Index < m.index {
		return false // from a node that lags, or was removed
	}
	slices.Sort(urls)
	if !slices.Equal(urls, m.urls) {
		m.changed = m.changed || slices.ContainsFunc(m.urls, func(old string) bool { return !slices.Contains(urls, old) })
		m.probe = schedule{}
	}
	m.cluster, m.index, m.urls = c.ClusterID, c.Index, urls
	if !slices.ContainsFunc(urls, func(url string) bool { return s.find(url) == nil }) && len(urls) > 1 {
		m.ask = schedule{time.Now().Add(discoverEvery), discoverEvery} // nothing is left to find out soon
	}
	single := s.all[0].base == s.all[s.n-1].base
	direct := slices.ContainsFunc(s.all[:s.n], func(n *endpoint) bool { return n.among(urls) })
	return (single || direct || m.changed) && m.probe.due(time.Now(), maxProbePause)
}

// among says whether one of the URLs has this endpoint's name or address. The caller has the mutex of endpoints.
func (n *endpoint) among(urls []string) bool {
	if slices.Contains(urls, n.base) {
		return true
	}
	u, err := url.Parse(n.base)
	return err == nil && n.addr != "" && slices.Contains(urls, u.Scheme+"://"+net.JoinHostPort(n.addr, u.Port()))
}

// memberURLs are those of the members, with the scheme of base.
func memberURLs(base string, told *wire.Cluster) (urls []string) {
	scheme, _, _ := strings.Cut(base, "://")
	for _, node := range told.Nodes[:min(len(told.Nodes), maxMembers)] {
		if url, err := baseURL(scheme + "://" + node.HTTPAddr); err == nil {
			urls = append(urls, url)
		}
	}
	return urls
}

// cluster is what a node knows of its cluster.
func (c *Client) cluster(ctx context.Context, n *endpoint) (*wire.Cluster, error) {
	req, err := c.request(ctx, http.MethodGet, n.base+"/v1/cluster?consistency=stale", nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set(wire.HeaderPrefer, wire.PreferMinimal)
	resp, body, err := c.exchange(n, req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, c.problem(resp, body)
	}
	told := new(wire.Cluster)
	return told, json.Unmarshal(body, told)
}

// meet takes over the members that the node at base has told of, but only those that
// answer at their address and are of the same cluster. An address that is right inside a
// private network can be nobody's from here, or somebody else's. It also finds out which
// configured endpoints are gone, so that a renewal loses no time with them.
func (c *Client) meet(ctx context.Context, base string, told *wire.Cluster) {
	members := memberURLs(base, told) // "": not to be used
	var asked sync.WaitGroup
	for _, n := range c.nodes.strangers(members) {
		asked.Go(func() {
			if resp, err := c.health(ctx, n, "/readyz"); ctx.Err() == nil {
				c.nodes.probed(n, err != nil || resp.StatusCode >= http.StatusInternalServerError)
			}
		})
	}
	for i, url := range members {
		asked.Go(func() {
			if !c.nodes.knows(url) && (told.ClusterID == "" || c.clusterAt(ctx, url) != told.ClusterID) {
				members[i] = ""
			}
		})
	}
	asked.Wait()
	if ctx.Err() == nil {
		c.nodes.learn(members)
		c.refreshNames()
	}
}

// strangers are the configured endpoints that are neither in use nor known to be members.
func (s *endpoints) strangers(members []string) (list []*endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.all[:s.n] {
		if n.among(members) {
			n.gone = false
		} else if n != s.at && !n.unresolved() {
			list = append(list, n)
		}
	}
	return list
}

func (s *endpoints) probed(n *endpoint, gone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n.gone = gone; gone && n.failedAt.IsZero() {
		n.failedAt = time.Now()
	}
}

// clusterAt is the id of the cluster whose node answers there; "" if none does.
func (c *Client) clusterAt(ctx context.Context, base string) string {
	resp, err := c.health(ctx, &endpoint{base: base}, "/livez")
	if err != nil {
		return ""
	}
	return resp.Header.Get(wire.HeaderCluster)
}
