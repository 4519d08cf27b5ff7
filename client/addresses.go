package client

import (
	"slices"
	"time"
)

// unresolved says that a request to this endpoint would have to wait for DNS.
func (n *endpoint) unresolved() bool { return n.name != "" && n.addr == "" }

func (s *endpoints) address(n *endpoint) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return n.addr
}

// siblings is how many other addresses the endpoint's name has.
func (s *endpoints) siblings(n *endpoint) (count int) {
	for _, m := range s.list() {
		if m != n && m.base == n.base {
			count++
		}
	}
	return count
}

// resolved gives each address of a name an endpoint of its own, so that each fails on its own.
func (s *endpoints) resolved(name string, addrs []string) {
	var all []*endpoint
	s.mu.Lock()
	configured := 0
	for i, n := range s.all {
		switch {
		case n.name != name:
			all = append(all, n)
		case s.find(n.base) == n:
			all = append(all, s.spread(n, addrs)...)
		}
		if i < s.n {
			configured = len(all)
		}
	}
	dropped := s.replace(all, configured)
	s.mu.Unlock()
	closeIdle(dropped)
}

// spread returns the endpoints for all addresses of first's URL. The address in use stays
// until it fails, whatever DNS says.
func (s *endpoints) spread(first *endpoint, addrs []string) (group []*endpoint) {
	if first.unresolved() { // it has only failed for want of an address
		first.addr = addrs[0]
		first.works()
	}
	for _, n := range s.all {
		if n.base == first.base && (slices.Contains(addrs, n.addr) || n == s.at && n.failedAt.IsZero()) {
			group = append(group, n)
		}
	}
	for _, addr := range addrs {
		if !slices.ContainsFunc(group, func(n *endpoint) bool { return n.addr == addr }) {
			n := s.open(first.base)
			n.addr = addr
			group = append(group, n)
		}
	}
	return group
}

// refreshNames looks up the names of all endpoints, in the background.
func (c *Client) refreshNames() {
	for _, n := range c.nodes.list() {
		if n.name == "" {
			continue
		}
		if addrs := c.names.state(n.name).addrs; addrs != nil && c.nodes.address(n) == "" {
			c.nodes.resolved(n.name, addrs)
		}
		c.names.refresh(n.name)
	}
}

// lookupDue says whether to look the names up now. The caller has the mutex.
func (s *endpoints) lookupDue(now time.Time) bool {
	since := now.Sub(s.lookedUp)
	if since < minLookupPause || since < lookupEvery && !s.trouble {
		return false
	}
	s.lookedUp, s.trouble = now, false
	return true
}
