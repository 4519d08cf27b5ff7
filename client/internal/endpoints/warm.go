package endpoints

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"fencepost/client/internal/transport"
	"fencepost/httpapi/wire"
)

// A TLS handshake costs a node several times as much as a renewal, and after a failover all clients would
// make one at once. So a client that holds or awaits a lease connects to the other nodes ahead of time.

const (
	// warmFor is how long one call of KeepWarm lasts. Holders and waiters call it every second.
	warmFor = 2 * time.Second
	// A poll that takes maxQueueing longer than the fastest shows a cluster that has enough to do.
	maxQueueing = 100 * time.Millisecond
	// A spare node is pinged at random intervals, well within the 90 seconds after which an idle connection
	// is closed.
	minWarmPause = 15 * time.Second
	maxWarmPause = 45 * time.Second
	maxWarm      = 4 // nodes, beside the one in use
	pingTimeout  = 8 * time.Second
	// A spare without a connection is pinged at each turn, until quickPings in a row have failed.
	// In a rolling restart, it is needed again within seconds.
	quickPings = 3
	// These are parts of the process's descriptors. The gap keeps a spare from being opened and closed in turn.
	warmBelow, closeSparesFrom = 0.5, 0.75
)

// KeepWarm is Refresh for a client that holds or awaits a lease.
func (d *Discovery) KeepWarm() {
	d.mu.Lock()
	if time.Now().After(d.warmUntil) {
		d.warmFrom = time.Now().Add(time.Second) // a short job needs no spare connection
	}
	d.warmUntil = time.Now().Add(warmFor)
	d.mu.Unlock()
	d.Refresh()
}

// warmIfPrompt follows a poll that has taken so long.
func (d *Discovery) warmIfPrompt(pollTook time.Duration) {
	d.mu.Lock()
	if d.fastestPoll == 0 || pollTook < d.fastestPoll {
		d.fastestPoll = pollTook
	}
	prompt := pollTook-d.fastestPoll < maxQueueing
	d.mu.Unlock()
	if prompt {
		d.warm()
	}
}

// warm opens or refreshes at most one connection. If the program needs the descriptors, it closes the spare ones instead.
func (d *Discovery) warm() {
	now := time.Now()
	d.mu.Lock()
	wanted := now.After(d.warmFrom) && now.Before(d.warmUntil)
	d.mu.Unlock()
	if !wanted {
		return
	}
	switch used := transport.DescriptorsUsed(); {
	case used >= closeSparesFrom:
		d.set.closeSpares()
	case used < warmBelow:
		d.set.pingDueSpare(now)
	}
}

func (s *Set) closeSpares() {
	s.mu.Lock()
	spares := s.spares()
	s.mu.Unlock()
	for _, e := range spares {
		e.HTTP.DiscardIdle()
	}
}

// pingDueSpare pings the spare endpoint whose ping has been due for longest, if there is one.
func (s *Set) pingDueSpare(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var next *Endpoint
	for _, e := range s.spares() {
		due := now.After(e.pingDue) || !e.HTTP.Connected() && e.failedPings < quickPings
		if due && !e.pinging && (next == nil || e.pingDue.Before(next.pingDue)) {
			next = e
		}
	}
	if next != nil {
		s.ping(s.tasks.Context(), next, 0)
	}
}

// spares returns the endpoints with TLS that are next in turn. The caller holds the mutex.
func (s *Set) spares() (list []*Endpoint) {
	candidates := s.all[:s.configured]
	if len(candidates) == 1 || !s.isConfigured(s.current) {
		candidates = s.all
	}
	for _, e := range othersAfter(s.current, candidates) {
		if strings.HasPrefix(e.URL, "https:") && !e.gone && !e.unresolved() && e.HTTP.OwnsConnections() {
			list = append(list, e)
		}
	}
	return list[:min(len(list), maxWarm)]
}

// ping asks e for /livez in the background. The caller holds the mutex.
//
// If validFor is positive, the ping is a network check: a request to another node is getting no answer, and the client
// wants to know whether the network works. After any response, the network counts as working for that duration.
func (s *Set) ping(ctx context.Context, e *Endpoint, validFor time.Duration) {
	e.postponePing()
	answersBefore := s.answers
	e.pinging = s.tasks.Start(func() {
		resp, err := e.Ping(ctx, "/livez", pingTimeout)
		s.mu.Lock()
		defer s.mu.Unlock()
		e.pinging = false
		if err != nil && !errors.Is(err, transport.ErrNoIdleConnection) {
			e.failedPings++
		}
		if err == nil {
			e.failedPings = 0
			e.heardAt = time.Now()
			// If a call was answered meanwhile, the stall that caused this check is over. The late response must not
			// count for a later stall.
			if validFor > 0 && s.answers == answersBefore {
				s.networkOKUntil = e.heardAt.Add(validFor)
				s.pingedLeader = resp.Header.Get(wire.HeaderLeader) // a hint at where to go if the other node stays silent
			}
		}
	})
}

// connectedSpare returns a spare with an idle connection that has worked, or nil. It chooses at random, since a
// follower would have to forward for all clients that came to it together. The caller holds the mutex.
func (s *Set) connectedSpare() *Endpoint {
	usable := slices.DeleteFunc(s.spares(), func(e *Endpoint) bool {
		bypasses := s.isConfigured(s.current) && !s.isConfigured(e) // a configured one may be a gateway that must be used
		return bypasses || !e.HTTP.HasIdle() || !e.heardAt.After(e.failedAt)
	})
	if len(usable) == 0 {
		return nil
	}
	return usable[rand.N(len(usable))]
}

// postponePing needs the mutex of the Set.
func (e *Endpoint) postponePing() {
	e.pingDue = time.Now().Add(minWarmPause + rand.N(maxWarmPause-minWarmPause))
}
