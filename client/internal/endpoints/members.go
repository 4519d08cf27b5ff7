package endpoints

import (
	"slices"
	"time"
)

// setMembers makes the members at these URLs usable beside the configured endpoints. They replace the
// members from before. Empty URLs are skipped.
func (s *Set) setMembers(urls []string) {
	s.mu.Lock()
	all := slices.Clone(s.all[:s.configured])
	for _, e := range s.all[s.configured:] {
		if slices.Contains(urls, e.URL) {
			all = append(all, e)
		}
	}
	for _, url := range urls {
		if url != "" && !slices.ContainsFunc(all, func(e *Endpoint) bool { return e.URL == url }) {
			all = append(all, s.newEndpoint(url))
		}
	}
	dropped := s.replace(all, s.configured)
	s.mu.Unlock()
	closeIdle(dropped)
}

// knows reports whether each of the URLs is an endpoint.
func (s *Set) knows(urls ...string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !slices.ContainsFunc(urls, func(url string) bool { return s.find(url) == nil })
}

// behindGateways reports whether several URLs are configured, of which none is a member's own.
func (s *Set) behindGateways(members []string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	configured := s.all[:s.configured]
	several := configured[0].URL != configured[len(configured)-1].URL
	return several && !slices.ContainsFunc(configured, func(e *Endpoint) bool { return e.isAmong(members) })
}

// nonMembers returns the configured endpoints that are neither in use nor members. Members no longer count as gone.
func (s *Set) nonMembers(members []string) (list []*Endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.all[:s.configured] {
		if e.isAmong(members) {
			e.gone = false
		} else if e != s.current && !e.unresolved() {
			list = append(list, e)
		}
	}
	return list
}

// setGone notes whether an endpoint that is no member has stopped serving.
func (s *Set) setGone(e *Endpoint, gone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.gone = gone
	if gone && e.failedAt.IsZero() {
		e.failedAt = time.Now()
	}
}
