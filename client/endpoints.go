package client

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	firstAvoidance = time.Second
	maxAvoidance   = 15 * time.Second
	// distrust is how long after it failed a node is not gone to for a hint. Nodes
	// that disagree on the leader would otherwise send a client to and fro.
	distrust = time.Second
)

// endpoint is a node that can be asked. A URL with a DNS name has one for each address.
type endpoint struct {
	base string       // http://host:port, perhaps with a path, without a slash at the end
	name string       // the host, if the client resolves it
	http *http.Client // if so: with connections to addr only

	upgrade upgrade

	addr     string        // of name; "": not known yet
	failedAt time.Time     // since it last answered; zero: not
	penalty  time.Duration // if it was silent since then: how long it is
	avoided  time.Time     // until when
	gone     bool          // it is no member, and does not serve
}

func (n *endpoint) works() {
	n.avoided, n.penalty, n.failedAt, n.gone = time.Time{}, 0, time.Time{}, false
}

// lastFailure is when it failed. One that is gone has always failed recently, so that
// members that have had time to recover come first.
func (n *endpoint) lastFailure(now time.Time) time.Time {
	if recently := now.Add(-maxAvoidance); n.gone && n.failedAt.Before(recently) {
		return recently
	}
	return n.failedAt
}

// endpoints chooses whom to ask: a node that works is stayed with, one that fails
// is left for another, and one that was silent is avoided for a while.
type endpoints struct {
	mu  sync.Mutex  // guards all of it, and the nodes
	all []*endpoint // the configured ones first, in their order
	at  *endpoint   // whom to ask now
	n   int         // how many are configured

	pin      func(*endpoint) // prepares a new endpoint; may be nil
	members  membership
	lookedUp time.Time // when names were last looked up
	trouble  bool      // a node has failed since then
}

func (s *endpoints) open(base string) *endpoint {
	n := &endpoint{base: base}
	if s.pin != nil {
		s.pin(n)
	}
	return n
}

func (s *endpoints) configure(base string) {
	if s.find(base) == nil {
		s.all = append(s.all, s.open(base))
		s.n++
	}
	s.at = s.all[0]
}

// spare is how many configured nodes there are beside the one asked first.
func (s *endpoints) spare() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.n - 1
}

// list is all endpoints. The slice is replaced, never changed.
func (s *endpoints) list() []*endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all
}

// replace sets the endpoints, of which the first so many are configured, and returns those that are left out.
func (s *endpoints) replace(all []*endpoint, configured int) (dropped []*endpoint) {
	dropped = slices.DeleteFunc(slices.Clone(s.all), func(n *endpoint) bool { return slices.Contains(all, n) })
	s.all, s.n = all, configured
	if !slices.Contains(all, s.at) {
		s.at = s.after(s.at, time.Now())
	}
	return dropped
}

func (s *endpoints) find(base string) *endpoint {
	for _, n := range s.all {
		if n.base == base {
			return n
		}
	}
	return nil
}

func (s *endpoints) configured(n *endpoint) bool { return slices.Contains(s.all[:s.n], n) }

// pick is whom to ask now.
func (s *endpoints) pick() *endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.at.avoided.After(now) {
		s.at = s.after(s.at, now)
	}
	return s.at
}

// after is the configured node whose last failure is the oldest, in turn where
// that is equal: it has had the longest time to recover. Once all have failed since
// they last answered, the nodes that the cluster has told of are asked as well, since
// all that was configured may have been replaced. Those to be avoided are left out,
// unless all have been silent. So are names without an address, unless none has one.
func (s *endpoints) after(n *endpoint, now time.Time) *endpoint {
	from := slices.Index(s.all[:s.n], n) // -1, for one that is not configured, begins at the first
	among := s.all[:s.n]
	if !slices.ContainsFunc(among, func(m *endpoint) bool { return m.failedAt.IsZero() && !m.unresolved() }) {
		among = s.all
	}
	resolved := slices.ContainsFunc(among, func(m *endpoint) bool { return !m.unresolved() })
	usable := func(m *endpoint) bool { return !resolved || !m.unresolved() }
	others := slices.ContainsFunc(among, func(m *endpoint) bool { return usable(m) && m.penalty == 0 && !m.gone })
	var best *endpoint
	for i := 1; i <= len(among); i++ {
		m := among[(from+i)%len(among)]
		if !usable(m) || others && m.avoided.After(now) {
			continue
		}
		if best == nil || m.lastFailure(now).Before(best.lastFailure(now)) {
			best = m
		}
	}
	return best
}

// answered notes that a node works, and goes on to the leader that it names.
func (s *endpoints) answered(n *endpoint, leader string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.works()
	if s.at != n {
		return // another call has moved on already
	}
	if to := s.hinted(n, leader, time.Now()); to != nil {
		s.at = to
	}
}

// failed leaves a node, for the leader that it named or else the next in turn.
func (s *endpoints) failed(n *endpoint, silent bool, leader string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	n.failedAt, s.trouble = now, true
	if silent {
		n.penalty = min(max(2*n.penalty, firstAvoidance), maxAvoidance)
		n.avoided = now.Add(n.penalty)
	}
	if s.at != n {
		return
	}
	if to := s.hinted(n, leader, now); to != nil {
		s.at = to
		return
	}
	s.at = s.after(n, now)
}

// hinted is the node with this URL, if it is one that we know and may work. A hint
// to anywhere else is ignored: it would be handed our credentials. It does not lead away
// from the configured nodes either, which may be there for a reason, such as a gateway.
func (s *endpoints) hinted(by *endpoint, leader string, now time.Time) *endpoint {
	leader = strings.TrimSuffix(leader, "/")
	var to *endpoint
	for _, n := range s.all {
		if n.base == leader && !n.unresolved() && (to == nil || n.failedAt.Before(to.failedAt)) {
			to = n
		}
	}
	if to == nil || to.base == by.base || s.configured(by) && !s.configured(to) || to.avoided.After(now) || now.Sub(to.failedAt) < distrust {
		return nil
	}
	return to
}

// learn takes the members of the cluster at these URLs ("" is none) as nodes that can be
// used beside those that were configured. They replace those learned before.
func (s *endpoints) learn(members []string) {
	s.mu.Lock()
	all := slices.Clone(s.all[:s.n])
	for _, n := range s.all[s.n:] {
		if slices.Contains(members, n.base) {
			all = append(all, n)
		}
	}
	for _, url := range members {
		if url != "" && !slices.ContainsFunc(all, func(n *endpoint) bool { return n.base == url }) {
			all = append(all, s.open(url))
		}
	}
	dropped := s.replace(all, s.n)
	s.mu.Unlock()
	closeIdle(dropped)
}

func (s *endpoints) knows(url string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.find(url) != nil
}
