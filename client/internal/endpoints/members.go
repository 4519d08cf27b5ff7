package endpoints

import (
	"slices"
	"time"
)

// This file has the methods through which Discovery compares a Set with the cluster's members, and updates it. A Set
// has two kinds of endpoint: those that the application configured, which always stay, and discovered members.
//
// s.all lists the endpoints: the first s.configuredCount of them are the configured ones, and the rest are discovered.
// s.current is the one in use. An endpoint is "gone" if it is configured, but is not a member and has stopped serving.
// A failover prefers other endpoints to it.

// setMembers replaces the discovered members with those at urls, and skips empty URLs. A member that stays keeps its
// endpoint and connections.
func (s *Set) setMembers(urls []string) {
	s.mu.Lock()
	all := slices.Clone(s.all[:s.configuredCount])
	for _, e := range s.all[s.configuredCount:] {
		if slices.Contains(urls, e.URL) {
			all = append(all, e)
		}
	}
	for _, url := range urls {
		if url != "" && !slices.ContainsFunc(all, func(e *Endpoint) bool { return e.URL == url }) {
			all = append(all, s.newPooledEndpoint(url))
		}
	}
	dropped := s.replaceAll(all, s.configuredCount)
	s.mu.Unlock()
	closeIdle(dropped)
}

// knows reports whether the set has an endpoint for every one of urls.
func (s *Set) knows(urls ...string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !slices.ContainsFunc(urls, func(url string) bool { return s.find(url) == nil })
}

// behindGateways reports whether the configured endpoints seem to be gateways in front of the cluster: there are
// several different URLs, and none of them is among the members' URLs.
func (s *Set) behindGateways(members []string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	configured := s.all[:s.configuredCount]
	// A URL with a DNS name has several endpoints, which are adjacent. So there are several different URLs exactly if
	// the first and the last differ.
	several := configured[0].URL != configured[len(configured)-1].URL
	return several && !slices.ContainsFunc(configured, func(e *Endpoint) bool { return e.isAmong(members) })
}

// nonMembers returns the configured endpoints whose URLs are not among members, so that the caller can check whether
// they are gone. It leaves out the endpoint in use, and those whose DNS name has no address yet.
//
// As a side effect, it clears the mark "gone" of the configured endpoints that are members.
func (s *Set) nonMembers(members []string) (list []*Endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.all[:s.configuredCount] {
		if e.isAmong(members) {
			e.gone = false
		} else if e != s.current && !e.awaitsDNS() {
			list = append(list, e)
		}
	}
	return list
}

// setGone records whether a configured endpoint that is not a member has stopped serving. If so, it also counts as
// failed.
func (s *Set) setGone(e *Endpoint, gone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.gone = gone
	if gone && e.failedAt.IsZero() { // failedAt is zero if e has not failed since its last answer
		e.failedAt = time.Now()
	}
}
