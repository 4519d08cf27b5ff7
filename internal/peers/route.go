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

// This file decides where a follower forwards the requests that only the leader can answer. Normally that is the
// leader's recorded URL. If that URL is unknown or doesn't answer, the Monitor looks for a detour: another URL of the
// leader, or a relay, which is a peer that forwards the request to the leader.
//
// It reads the Monitor's latest findings, f. f.Leader is the leader that this node's Raft knows.

const (
	// rerouteWait is how long requests wait for a detour, counted from the start of the search. It is short, because a
	// node that reaches no peer must not keep its clients from trying another node.
	rerouteWait = 300 * time.Millisecond
	// electionWait is how long each request waits for an election. It is short, so that the wait doesn't make a renewal
	// late, even for a lease with a TTL of only five seconds.
	electionWait = 500 * time.Millisecond
	// directHeadStart is how long the leader itself may take to answer before relays are tried.
	directHeadStart = 100 * time.Millisecond
	// clockRefresh is how long a reading of the leader's cluster clock is reused before it is fetched again.
	clockRefresh = 10 * time.Second
)

// A Route says where a node sends the requests that only the leader can answer. The zero value means no route.
//
// A request takes two hops at most: to a relay, and from there to the leader. The first hop is marked with
// wire.HeaderRelay, and the hop to the leader with wire.HeaderForwarded.
type Route struct {
	URL    string // where to send the request: to the leader, or to a relay
	Leader string // the leader's URL

	// ClockMS is the leader's cluster clock, as read at the local time ClockAt. It is zero if the node should use its
	// own reading of the cluster clock.
	ClockMS uint64
	ClockAt time.Time
}

// Direct returns the route straight to a leader.
func Direct(leader string) Route { return Route{URL: leader, Leader: leader} }

// Relayed reports whether the route leads through another node.
func (r Route) Relayed() bool { return r.URL != r.Leader }

// Mark sets HeaderRelay if the receiver may forward the request, and otherwise HeaderForwarded. The header's value is
// from, the name of the sending node.
func (r Route) Mark(header http.Header, from string) {
	delete(header, wire.HeaderForwarded)
	delete(header, wire.HeaderRelay)
	if r.Relayed() {
		header[wire.HeaderRelay] = []string{from}
	} else {
		header[wire.HeaderForwarded] = []string{from}
	}
}

// Route returns the current detour if there is one, and otherwise the direct route. leaderURL is the leader's URL as
// the node knows it now, or "". A detour that was found for another leader URL is not used.
func (m *Monitor) Route(leaderURL string) Route {
	f := m.latest.Load()
	if f.detour.URL != "" && f.Leader.URL == leaderURL {
		return f.detour
	}
	return Direct(leaderURL)
}

// CutOffSince reports whether this node has no route to a leader and sees no election in progress, and since when.
func (m *Monitor) CutOffSince() (since time.Time, cutOff bool) {
	f := m.latest.Load()
	switch {
	case f.Leader.IsSelf || f.detour.URL != "" || f.electing:
		return time.Time{}, false
	case f.Leader.URL == "":
		return f.leaderChangedAt, true
	}
	leader := f.statusCheck(f.Leader.URL)
	return leader.failingSince, leader.err != nil
}

// LeaderURL returns another URL at which the leader with this id and term answers directly, if its recorded URL
// doesn't answer. It returns "" if there is none.
func (m *Monitor) LeaderURL(id string, term uint64) string {
	f := m.latest.Load()
	if id == "" || f.Leader.ID != id || f.Leader.Term != term || f.detour.Relayed() {
		return ""
	}
	return f.detour.URL
}

// Reroute waits briefly for a new route, on behalf of a request that has none, or whose route has failed. It makes the
// Monitor repeat its checks early, and calls found whenever there are new findings. It returns when found returns
// true, or when further waiting is pointless.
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
		case <-f.superseded:
		case <-ctx.Done():
			return
		}
	}
}

// searchIsOver reports whether a request that has waited for a route since began should stop waiting.
func (f *findings) searchIsOver(began time.Time) bool {
	leader := f.statusCheck(f.Leader.URL)
	switch {
	case f.Leader.URL == "":
		return time.Since(f.leaderChangedAt) >= rerouteWait && !f.electing
	case leader.err != nil:
		return time.Since(leader.failingSince) >= rerouteWait
	}
	// The leader's recorded URL works. Once a newer check has confirmed that, no detour will be found.
	return leader.lastFinishedAt.After(began)
}

// isElecting reports whether an election seems to be in progress: a majority of the voters, counting this node,
// answers and knows no leader. A client would then gain nothing from trying another node. So requests wait for the
// election instead of being refused: thousands of refused clients would retry immediately, and take the processor that
// the election needs.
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
		urls := f.answeringURLsOf(m.ID)
		// Count this node, and each voter that answers and names no leader.
		if m.ID == f.ID || len(urls) > 0 && f.statusCheck(urls[0]).status.LeaderURL == "" {
			leaderless++
		}
	}
	return leaderless > voters/2
}

// advertisedURL returns the URL that the node at url advertises as its own. If permissions are enabled, a node accepts
// forwarded requests only at that URL.
func (f *findings) advertisedURL(url string) string {
	scheme, _, _ := strings.Cut(url, "://")
	return scheme + "://" + f.statusCheck(url).status.HTTPAddr
}

// leadsAt reports whether the node at a URL says that it leads: it answers, belongs to this cluster, and has the
// leader's id if that is known. It also names itself as the leader, and reports 0 as the time since it heard from the
// leader.
func (f *findings) leadsAt(url string) bool {
	r := f.statusCheck(url)
	return r.ok() && f.couldBeLeader(r.status) && r.status.LeaderURL == f.advertisedURL(url) && r.status.LastContactMS == 0
}

// detourCandidates returns the URLs through which a request may reach the leader. The leader's
// advertised URL comes first. Relays and its other URLs are tried only if that doesn't answer.
func (f *findings) detourCandidates() (urls []string) {
	for _, url := range f.answeringURLs() {
		// The peer at url names a URL for the leader. Use that URL if the leader answers there. Otherwise use the peer:
		// directly if it is the leader itself, or else as a relay.
		namedURL := f.statusCheck(url).status.LeaderURL
		namedCheck := f.statusCheck(namedURL)
		hadItsChance := !namedCheck.lastFinishedAt.IsZero() || (namedCheck.activeRun != 0 && time.Since(namedCheck.firstBeganAt) >= directHeadStart)
		switch {
		case f.leadsAt(namedURL):
			urls = append(urls, namedURL)
		case !hadItsChance: // wait for the check of the named URL
		case f.leadsAt(url):
			urls = append(urls, url)
		default:
			urls = append(urls, f.advertisedURL(url))
		}
	}
	if f.detour.Relayed() {
		urls = append(urls, f.detour.URL) // keep checking the relay in use until a direct route has replaced it
	}
	return urls
}

// tryDetour returns the route through url. It fails unless the node there is the leader, or relays a linearizable read
// to the leader.
func (m *Monitor) tryDetour(ctx context.Context, f *findings, url string) (Route, error) {
	route := Direct(url)
	if !f.leadsAt(url) {
		// A Route without a Leader counts as relayed. ReadIndexPath is a linearizable read, so it needs the leader.
		resp, _, err := m.getThrough(ctx, f, Route{URL: url}, ReadIndexPath)
		if err != nil {
			return Route{}, err
		}
		route.Leader = resp.Header.Get(wire.HeaderLeader)
	}
	if f.Leader.ID != "" {
		return route, nil
	}
	// While this node's Raft knows no leader, its own reading of the cluster clock is stopped. So the route carries
	// the leader's reading, which is fetched again after clockRefresh.
	if previousRoute := f.results[check{tryDetour, url}].route; time.Since(previousRoute.ClockAt) < clockRefresh {
		route.ClockMS = previousRoute.ClockMS
		route.ClockAt = previousRoute.ClockAt
		return route, nil
	}
	var cluster wire.Cluster
	if _, body, err := m.getThrough(ctx, f, route, "/v1/cluster"); err == nil && json.Unmarshal(body, &cluster) == nil {
		route.ClockMS = cluster.ClockMS
		route.ClockAt = time.Now()
	}
	return route, nil
}

// getThrough sends a GET request along route. It fails unless the answer is 200 or 404, comes from this cluster, and
// names a leader. 404 is fine because the lease that ReadIndexPath reads need not exist.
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

// chooseDetour returns the best working detour, or the zero Route. It prefers a direct route to a relay. Otherwise it
// keeps the detour in use, because a change aborts the requests in flight.
func (f *findings) chooseDetour() Route {
	// Start with the detour in use. Its route is zero if there is none, or if its latest check has failed.
	best := f.results[check{tryDetour, f.detour.URL}].route
	for c, r := range f.results {
		better := best.URL == "" || (best.Relayed() && !r.route.Relayed())
		if c.kind == tryDetour && r.ok() && better {
			best = r.route
		}
	}
	return best
}
