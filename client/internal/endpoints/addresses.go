package endpoints

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fencepost/client/internal/transport"
)

// This file handles URLs whose host is a DNS name. Such a URL gets one Endpoint for each IP address of the name, so
// that the client can fail over between the addresses as it does between nodes.

// newPooledEndpoint returns an endpoint for a base URL, with its own connection pool. If the URL has a DNS name that
// the client resolves itself, the pool connects only to the endpoint's one address.
func (s *Set) newPooledEndpoint(base string) *Endpoint {
	e := newEndpoint(base, transport.New(s.config, s.dnsCache.addresses))
	e.dnsName = e.HTTP.NameToResolve(base)
	if e.dnsName == "" { // the host is an IP address or a non-ASCII name, or a proxy or a custom transport resolves it
		return e
	}
	// Replace the pool with one that asks this function which address to dial.
	e.HTTP = e.HTTP.Direct(func(ctx context.Context, _ string) ([]string, error) {
		if addr := s.Address(e); addr != "" {
			return []string{addr}, nil
		}
		// The endpoint has no address yet, so wait for DNS. setAddresses then assigns one to it.
		addrs, err := s.dnsCache.addresses(ctx, e.dnsName)
		if err != nil {
			return nil, err
		}
		s.setAddresses(e.dnsName, addrs)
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

// Name returns how messages name an endpoint: by its host and port, and by its IP address if the host has several.
func (s *Set) Name(e *Endpoint) string {
	_, name, _ := strings.Cut(e.URL, "://")
	if s.OtherAddressCount(e) > 0 {
		return name + " (" + s.Address(e) + ")"
	}
	return name
}

// OtherAddressCount returns how many other endpoints have e's URL: one for each further address of its DNS name.
func (s *Set) OtherAddressCount(e *Endpoint) (count int) {
	for _, other := range s.List() {
		if other != e && other.URL == e.URL {
			count++
		}
	}
	return count
}

// refreshNames starts a background lookup of each endpoint's DNS name. An endpoint without an address gets one
// immediately, if the name was resolved before.
func (s *Set) refreshNames() {
	for _, e := range s.List() {
		if e.dnsName == "" {
			continue
		}
		cached := s.dnsCache.state(e.dnsName).addrs
		if cached != nil && s.Address(e) == "" {
			s.setAddresses(e.dnsName, cached)
		}
		s.dnsCache.refresh(e.dnsName)
	}
}

// setAddresses updates the set after a DNS lookup, so that each address of name has its own endpoint, and can fail
// independently. It closes the idle connections of the endpoints that it drops.
func (s *Set) setAddresses(name string, addrs []string) {
	s.mu.Lock()
	var all []*Endpoint
	configuredCount := 0
	// Rebuild the list in its order. The endpoints of each URL with this name are replaced as a group.
	for i, e := range s.all {
		if e.dnsName != name {
			all = append(all, e)
		} else if s.isFirstOfURL(e) {
			group := s.endpointsFor(e, addrs)
			all = append(all, group...)
		}
		isConfigured := i < s.configuredCount
		if isConfigured {
			configuredCount = len(all)
		}
	}
	dropped := s.replaceAll(all, configuredCount)
	s.mu.Unlock()
	closeIdle(dropped)
}

// isFirstOfURL reports whether no endpoint before e has its URL. The caller holds the mutex.
func (s *Set) isFirstOfURL(e *Endpoint) bool { return s.find(e.URL) == e }

// endpointsFor returns one endpoint for each of addrs, all with the URL of first. It reuses existing endpoints. It also
// keeps the endpoint in use until that fails, even if DNS no longer lists its address. The caller holds the mutex.
func (s *Set) endpointsFor(first *Endpoint, addrs []string) (group []*Endpoint) {
	// If first has no address yet, give it one. Forget its failures, which were only for lack of an address.
	if first.awaitsDNS() {
		first.addr = addrs[0]
		first.markHealthy()
	}
	for _, e := range s.all {
		inUseAndHealthy := e == s.current && e.failedAt.IsZero()
		if e.URL == first.URL && (inUseAndHealthy || slices.Contains(addrs, e.addr)) {
			group = append(group, e)
		}
	}
	for _, addr := range addrs {
		if !slices.ContainsFunc(group, func(e *Endpoint) bool { return e.addr == addr }) {
			e := s.newPooledEndpoint(first.URL)
			e.addr = addr
			group = append(group, e)
		}
	}
	return group
}
