package forward

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/go-json-experiment/json"

	"fencepost/cluster"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

const (
	// probeBound is how long a hop may stay silent before it counts as broken.
	probeBound = 2 * time.Second
	// directHeadStart is how long the leader itself may take to answer before a relay is tried, too.
	directHeadStart = 100 * time.Millisecond
	// clockRefresh is how long a reading of the cluster clock is counted on from.
	clockRefresh = 10 * time.Second
)

// probes ask other nodes for the way to the leader, with calls that nodes of every version answer.
type probes struct {
	node      Node
	peers     func() []string
	transport http.RoundTripper
	access    *access.Source // nil: no permissions
}

// find returns a hop that works. Unless the one in use has failed a request, it keeps that if it
// can: a change ends the requests that are under way.
func (p *probes) find(ctx context.Context, s cluster.Status, inUse hop, failed bool) hop {
	peers := p.peers()
	if s.IsLeader || len(peers) == 0 {
		return hop{}
	}
	var found hop
	if !failed {
		found = p.check(ctx, inUse)
	}
	if found.url == "" {
		found = p.search(ctx, peers)
	}
	switch {
	case found.url == "" || s.LeaderURL != "":
	case time.Since(inUse.clockAt) < clockRefresh:
		found.clockMS, found.clockAt = inUse.clockMS, inUse.clockAt
	default:
		var c wire.Cluster
		if _, status := p.ask(ctx, found, "/v1/cluster", &c); status == http.StatusOK {
			found.clockMS, found.clockAt = c.ClockMS, time.Now()
		}
	}
	return found
}

// check returns the hop if it still works, or a direct one in place of a relay that is no longer needed.
func (p *probes) check(ctx context.Context, h hop) hop {
	switch {
	case h.url == "":
		return h
	case !h.relayed():
		return p.direct(ctx, h.url)
	}
	if h = p.relay(ctx, h); h.url == "" {
		return h
	}
	ctx, cancel := context.WithTimeout(ctx, detourPause)
	defer cancel()
	if direct := p.direct(ctx, h.leader); direct.url != "" {
		return direct
	}
	return h
}

// search asks all peers at once, and returns the first hop that works.
func (p *probes) search(ctx context.Context, peers []string) (first hop) {
	ctx, cancel := context.WithTimeout(ctx, probeBound)
	defer cancel()
	var once sync.Once
	var wg sync.WaitGroup
	offer := func(h hop) {
		if h.url != "" {
			once.Do(func() { first = h; cancel() })
		}
	}
	for _, peer := range peers {
		wg.Go(func() {
			h := p.leaderOf(ctx, peer)
			if !h.relayed() {
				offer(h)
				return
			}
			headStart, over := context.WithTimeout(ctx, directHeadStart)
			wg.Go(func() {
				defer over()
				offer(p.direct(ctx, h.leader))
			})
			<-headStart.Done()
			offer(p.relay(ctx, h))
		})
	}
	wg.Wait()
	return first
}

// leaderOf asks a peer who leads. The hop goes through that peer's advertised address.
func (p *probes) leaderOf(ctx context.Context, peer string) hop {
	var told cluster.PeerStatus
	header, status := p.ask(ctx, directHop(peer), cluster.PeerStatusPath, &told)
	leader := header.Get(wire.HeaderLeader)
	u, err := url.Parse(peer)
	if status != http.StatusOK || leader == "" || err != nil {
		return hop{}
	}
	return hop{url: u.Scheme + "://" + told.HTTPAddr, leader: leader}
}

// direct returns the hop to a node if that says that it leads.
func (p *probes) direct(ctx context.Context, leader string) hop {
	if h := p.leaderOf(ctx, leader); h.url == leader && !h.relayed() {
		return h
	}
	return hop{}
}

// relay returns the hop if a linearizable read gets through it.
func (p *probes) relay(ctx context.Context, h hop) hop {
	header, status := p.ask(ctx, h, readIndexPath, nil)
	if h.leader = header.Get(wire.HeaderLeader); h.leader == "" || status != http.StatusOK && status != http.StatusNotFound {
		return hop{}
	}
	return h
}

// ask sends a GET in this node's own name, and decodes the answer unless into is nil. The status
// is 0 if no node of this cluster has answered.
func (p *probes) ask(ctx context.Context, to hop, path string, into any) (_ http.Header, status int) {
	ctx, cancel := context.WithTimeout(ctx, probeBound)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, to.url+path, nil)
	if err != nil || ctx.Err() != nil {
		return nil, 0
	}
	own := p.node.Status()
	to.mark(req.Header, own.Name)
	if p.access != nil {
		SignNode(p.access, req)
	}
	resp, err := p.transport.RoundTrip(req)
	if err != nil {
		return nil, 0
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes))
	if err != nil || resp.Header.Get(wire.HeaderCluster) != own.ClusterID || into != nil && json.Unmarshal(body, into) != nil {
		return nil, 0
	}
	return resp.Header, resp.StatusCode
}
