package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// rerouteWait is how long requests wait for a detour, from the start of the search. A node that
	// reaches nobody must not keep its clients from trying another one.
	rerouteWait = 300 * time.Millisecond
	// electionWait is how long each request waits for an election. It ends before a renewal of a lease
	// with a TTL of five seconds is overdue.
	electionWait = 500 * time.Millisecond
	// directHeadStart is how long the leader itself may take to answer before relays are tried.
	directHeadStart = 100 * time.Millisecond
	// clockRefresh is how long a reading of the cluster clock is counted on from.
	clockRefresh = 10 * time.Second
)

// A Route is where a node sends what only the leader can answer. The zero value is nowhere.
//
// A request takes two hops at most: to a relay, and from there to the leader. Each hop has a header of
// its own. A node of version 0.1.0 ignores that of the first, and forwards the request as it would a client's.
type Route struct {
	URL    string // of the leader, or of a peer that relays to it
	Leader string // URL

	// ClockMS is the cluster clock at ClockAt. Zero: this node's own reading is current.
	ClockMS uint64
	ClockAt time.Time
}

// Direct returns the route straight to a leader.
func Direct(leader string) Route { return Route{URL: leader, Leader: leader} }

// Relayed reports whether the route leads through another node.
func (r Route) Relayed() bool { return r.URL != r.Leader }

// Mark says in a request which node sends it, and whether the receiver may pass it on.
func (r Route) Mark(header http.Header, from string) {
	delete(header, wire.HeaderForwarded)
	delete(header, wire.HeaderRelay)
	if r.Relayed() {
		header[wire.HeaderRelay] = []string{from}
	} else {
		header[wire.HeaderForwarded] = []string{from}
	}
}

// Route returns the route for a request now. leaderURL is the one that the node knows, or "".
func (m *Monitor) Route(leaderURL string) Route {
	f := m.latest.Load()
	if f.detour.URL != "" && f.Leader.URL == leaderURL {
		return f.detour
	}
	return Direct(leaderURL)
}

// CutOffSince reports whether this node has no way to a leader, and sees no election either.
func (m *Monitor) CutOffSince() (since time.Time, cutOff bool) {
	f := m.latest.Load()
	switch {
	case f.Leader.IsSelf || f.detour.URL != "" || f.electing:
		return time.Time{}, false
	case f.Leader.URL == "":
		return f.since, true
	}
	leader := f.at(f.Leader.URL)
	return leader.failingSince, leader.err != nil
}

// LeaderURL returns where the leader of a term answers if its recorded URL doesn't; "": nowhere else.
func (m *Monitor) LeaderURL(id string, term uint64) string {
	f := m.latest.Load()
	if id == "" || f.Leader.ID != id || f.Leader.Term != term || f.detour.Relayed() {
		return ""
	}
	return f.detour.URL
}

// Reroute is for a request that has no route, or whose route has failed. It has the leader checked
// early, and waits briefly until found returns true.
func (m *Monitor) Reroute(ctx context.Context, found func() bool) {
	began := time.Now()
	wait := rerouteWait
	if m.latest.Load().electing {
		wait = electionWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	m.recheck.Store(true)
	for f := m.latest.Load(); !found() && !f.searchIsOver(began); f = m.latest.Load() {
		select {
		case <-f.next:
		case <-ctx.Done():
			return
		}
	}
}

// searchIsOver reports whether a request that began to wait at some time has nothing to wait for.
func (f *findings) searchIsOver(began time.Time) bool {
	leader := f.at(f.Leader.URL)
	switch {
	case f.Leader.URL == "":
		return time.Since(f.since) >= rerouteWait && !f.electing
	case leader.err != nil:
		return time.Since(leader.failingSince) >= rerouteWait
	}
	return leader.ended.After(began)
}

// isElecting reports whether a majority of the voters, with this node, answers and has no leader. Another node
// would then be of no use to a client. Each request waits for the election instead, since thousands of
// clients that are refused at once are back at once, and take the processor from it.
func (f *findings) isElecting() bool {
	if f.Leader.ID != "" {
		return false
	}
	voters, leaderless := 0, 0
	for _, m := range f.Members {
		if !m.Voter {
			continue
		}
		voters++
		urls := f.urlsOf(m.ID)
		if m.ID == f.ID || len(urls) > 0 && f.at(urls[0]).status.LeaderURL == "" {
			leaderless++
		}
	}
	return leaderless > voters/2
}

// advertisedURL returns the URL that the node at a URL gives as its own. With permissions, a node
// takes forwarded requests only there.
func (f *findings) advertisedURL(url string) string {
	scheme, _, _ := strings.Cut(url, "://")
	return scheme + "://" + f.at(url).status.HTTPAddr
}

// leadsAt reports whether the node at a URL says that it leads.
func (f *findings) leadsAt(url string) bool {
	r := f.at(url)
	return r.ok() && f.isLeader(r.status) && r.status.LeaderURL == f.advertisedURL(url) && r.status.LastContactMS == 0
}

// detourCandidates returns the URLs through which a request may reach the leader. The leader's
// advertised URL comes first. Relays and its other URLs are tried only if that doesn't answer.
func (f *findings) detourCandidates() (urls []string) {
	for _, url := range f.answering() {
		named := f.at(url).status.LeaderURL
		direct := f.at(named)
		outOfReach := !direct.ended.IsZero() || (direct.run != 0 && time.Since(direct.firstBegan) >= directHeadStart)
		switch {
		case f.leadsAt(named):
			urls = append(urls, named)
		case !outOfReach:
		case f.leadsAt(url):
			urls = append(urls, url)
		default:
			urls = append(urls, f.advertisedURL(url))
		}
	}
	if f.detour.Relayed() {
		urls = append(urls, f.detour.URL) // until a direct route has replaced it
	}
	return urls
}

// tryDetour returns the route through a URL, if that is the leader's or a linearizable read gets through.
func (m *Monitor) tryDetour(ctx context.Context, f *findings, url string) (Route, error) {
	route := Direct(url)
	if !f.leadsAt(url) {
		resp, _, err := m.getThrough(ctx, f, Route{URL: url}, ReadIndexPath)
		if err != nil {
			return Route{}, err
		}
		route.Leader = resp.Header.Get(wire.HeaderLeader)
	}
	if f.Leader.ID != "" {
		return route, nil
	}
	// Without a leader this node's reading of the cluster clock stands still.
	if last := f.results[check{tryDetour, url}].route; time.Since(last.ClockAt) < clockRefresh {
		route.ClockMS = last.ClockMS
		route.ClockAt = last.ClockAt
		return route, nil
	}
	var cluster wire.Cluster
	if _, body, err := m.getThrough(ctx, f, route, "/v1/cluster"); err == nil && json.Unmarshal(body, &cluster) == nil {
		route.ClockMS = cluster.ClockMS
		route.ClockAt = time.Now()
	}
	return route, nil
}

// getThrough fails unless this cluster answers the read.
func (m *Monitor) getThrough(ctx context.Context, f *findings, route Route, path string) (*http.Response, []byte, error) {
	header := http.Header{}
	route.Mark(header, f.Name)
	resp, body, err := m.cfg.Client.get(ctx, route.URL, path, header)
	if err != nil {
		return nil, nil, err
	}
	answered := resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNotFound
	if !answered || resp.Header.Get(wire.HeaderCluster) != f.ClusterID || resp.Header.Get(wire.HeaderLeader) == "" {
		return nil, nil, fmt.Errorf("no leader answers through %s: %s", route.URL, resp.Status)
	}
	return resp, body, nil
}

// chooseDetour prefers a direct route, and then the one in use: a change ends the requests in flight.
func (f *findings) chooseDetour() Route {
	best := f.results[check{tryDetour, f.detour.URL}].route
	for c, r := range f.results {
		better := best.URL == "" || (best.Relayed() && !r.route.Relayed())
		if c.kind == tryDetour && r.ok() && better {
			best = r.route
		}
	}
	return best
}
