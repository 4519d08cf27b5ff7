package endpoints

import (
	"cmp"
	"context"
	"slices"

	"fencepost/client/internal/transport"
)

// newEndpoint returns an endpoint for a base URL. Each has its own connections. With a DNS name, all go to one address.
func (s *Set) newEndpoint(base string) *Endpoint {
	e := newEndpoint(base, transport.New(s.config, s.names.addresses))
	e.name = e.HTTP.NameToResolve(base)
	if e.name == "" {
		return e
	}
	e.HTTP = e.HTTP.Direct(func(ctx context.Context, _ string) ([]string, error) {
		if addr := s.Address(e); addr != "" {
			return []string{addr}, nil
		}
		addrs, err := s.names.addresses(ctx, e.name)
		if err != nil {
			return nil, err
		}
		s.setAddresses(e.name, addrs)
		return []string{cmp.Or(s.Address(e), addrs[0])}, nil
	})
	return e
}

// Address returns the IP address that an endpoint with a DNS name connects to, or "" if it has none yet.
func (s *Set) Address(e *Endpoint) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return e.addr
}

// Siblings returns how many other addresses the endpoint's name has.
func (s *Set) Siblings(e *Endpoint) (count int) {
	for _, other := range s.List() {
		if other != e && other.URL == e.URL {
			count++
		}
	}
	return count
}

// refreshNames looks up the names of all endpoints, in the background.
func (s *Set) refreshNames() {
	for _, e := range s.List() {
		if e.name == "" {
			continue
		}
		known := s.names.state(e.name).addrs
		if known != nil && s.Address(e) == "" {
			s.setAddresses(e.name, known)
		}
		s.names.refresh(e.name)
	}
}

// setAddresses gives each address of a name its own endpoint, so that each fails on its own.
func (s *Set) setAddresses(name string, addrs []string) {
	s.mu.Lock()
	var all []*Endpoint
	configured := 0
	for i, e := range s.all {
		switch {
		case e.name != name:
			all = append(all, e)
		case s.find(e.URL) == e:
			all = append(all, s.endpointsFor(e, addrs)...)
		}
		if i < s.configured {
			configured = len(all)
		}
	}
	dropped := s.replace(all, configured)
	s.mu.Unlock()
	closeIdle(dropped)
}

// endpointsFor returns the endpoints for all addresses of first's URL. The address in use stays
// until it fails, whatever DNS says. The caller holds the mutex.
func (s *Set) endpointsFor(first *Endpoint, addrs []string) (group []*Endpoint) {
	if first.unresolved() { // it has only failed because it had no address
		first.addr = addrs[0]
		first.markHealthy()
	}
	for _, e := range s.all {
		inUse := e == s.current && e.failedAt.IsZero()
		if e.URL == first.URL && (inUse || slices.Contains(addrs, e.addr)) {
			group = append(group, e)
		}
	}
	for _, addr := range addrs {
		if !slices.ContainsFunc(group, func(e *Endpoint) bool { return e.addr == addr }) {
			e := s.newEndpoint(first.URL)
			e.addr = addr
			group = append(group, e)
		}
	}
	return group
}
