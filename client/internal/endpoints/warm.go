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

// This file keeps connections "warm". A TLS handshake costs a node several times as much as a renewal, and after a
// failover all clients would perform one at the same time. So a client that holds or awaits a lease connects ahead of
// time to a few endpoints that it is not using, called spares, and pings them to keep those connections open. This work
// has no timer of its own: it is done after each poll for the members.

const (
	// warmFor is how long one call of KeepWarm stays in effect. Holders and waiters call it every second.
	warmFor = 2 * time.Second
	// If a poll's duration exceeds that of the fastest poll so far by maxQueueing or more, the cluster counts as busy.
	maxQueueing = 100 * time.Millisecond
	// A spare is pinged at random intervals between these two, well within the 90 seconds after which an idle
	// connection is closed.
	minWarmPause = 15 * time.Second
	maxWarmPause = 45 * time.Second
	maxWarm      = 4 // the maximum number of spares
	pingTimeout  = 8 * time.Second
	// A spare without a connection is always due for a ping, without the pause above, until quickPings pings in a row
	// have failed. The reason is that during a rolling restart, a restarted node is needed again within seconds.
	quickPings = 3
	// These are fractions of the process's limit on file descriptors. The client connects to spares while it uses less
	// than half (warmBelow), and closes those connections at three quarters (closeSparesFrom). The gap prevents
	// alternating between opening and closing.
	warmBelow, closeSparesFrom = 0.5, 0.75
)

// KeepWarm asks for spare connections to be maintained for the time warmFor. It also calls Refresh, which
// starts a poll if one is due. A client calls KeepWarm regularly while it holds or awaits a lease.
func (d *Discovery) KeepWarm() {
	d.mu.Lock()
	// Spares are maintained from warmFrom to warmUntil. If the last such period is over, begin a new one.
	if time.Now().After(d.warmUntil) {
		d.warmFrom = time.Now().Add(time.Second) // only after a second, since a short job needs no spare
	}
	d.warmUntil = time.Now().Add(warmFor)
	d.mu.Unlock()
	d.Refresh()
}

// warmUnlessBusy calls warm after a poll that took pollTook, unless that duration shows a busy cluster.
func (d *Discovery) warmUnlessBusy(pollTook time.Duration) {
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

// warm opens or refreshes at most one spare connection, if KeepWarm is in effect. If the process is short of file
// descriptors, it closes the spare connections instead.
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

// pingDueSpare pings one spare whose ping is due, if there is any. It chooses the one with the earliest pingDue.
func (s *Set) pingDueSpare(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var next *Endpoint
	for _, e := range s.spares() {
		due := now.After(e.pingDue) || e.needsQuickPing()
		if due && !e.pinging && (next == nil || e.pingDue.Before(next.pingDue)) {
			next = e
		}
	}
	if next != nil {
		s.ping(s.tasks.Context(), next, noNetworkCheck)
	}
}

// spares returns up to maxWarm endpoints that follow the one in use (s.current) in the list of endpoints. The caller
// holds the mutex.
func (s *Set) spares() (list []*Endpoint) {
	// The candidates are the configured endpoints. Discovered members are added if only one endpoint is configured, or
	// if the one in use is itself a discovered member.
	candidates := s.all[:s.configuredCount]
	if len(candidates) == 1 || !s.isConfigured(s.current) {
		candidates = s.all
	}
	for _, e := range othersAfter(s.current, candidates) {
		// A spare uses TLS, and has an IP address. It is not "gone" (a configured endpoint that has stopped serving).
		// And it does not use the application's own transport, whose connections the client can't see.
		if strings.HasPrefix(e.URL, "https:") && !e.gone && !e.awaitsDNS() && e.HTTP.OwnsConnections() {
			list = append(list, e)
		}
	}
	return list[:min(len(list), maxWarm)]
}

// noNetworkCheck is the validFor of a ping that only keeps a connection open.
const noNetworkCheck time.Duration = 0

// ping asks e for /livez in the background. The caller holds the mutex.
//
// If validFor is positive, the ping is a network check: a request to another node is getting no answer, and the client
// wants to know whether the network works. After any response, the network counts as working for that duration.
func (s *Set) ping(ctx context.Context, e *Endpoint, validFor time.Duration) {
	e.postponePing()
	answersBefore := s.answerCount
	e.pinging = s.tasks.Start(func() {
		resp, err := e.Ping(ctx, "/livez", pingTimeout)
		s.mu.Lock()
		defer s.mu.Unlock()
		e.pinging = false
		// ErrNoIdleConnection is no failure of the node: a network check opens no connection, so it was not sent.
		if err != nil && !errors.Is(err, transport.ErrNoIdleConnection) {
			e.failedPings++
		}
		if err == nil {
			e.failedPings = 0
			e.answeredAt = time.Now()
			// If a call was answered meanwhile, the stall that caused this check is over. The late response must not
			// count for a later stall.
			if validFor > 0 && s.answerCount == answersBefore {
				s.networkOKUntil = e.answeredAt.Add(validFor)
				s.pingedLeader = resp.Header.Get(wire.HeaderLeader) // a hint at where to go if the other node stays silent
			}
		}
	})
}

// connectedSpare returns a spare that has an idle connection, and has answered since its last failure. It returns nil
// if there is none. It chooses at random, because otherwise all clients would go to the same follower, which would have
// to forward all their requests. The caller holds the mutex.
func (s *Set) connectedSpare() *Endpoint {
	usable := slices.DeleteFunc(s.spares(), func(e *Endpoint) bool {
		bypasses := s.isConfigured(s.current) && !s.isConfigured(e) // a configured endpoint may be a mandatory gateway
		answeredSinceFailure := e.answeredAt.After(e.failedAt)
		return bypasses || !e.HTTP.HasIdle() || !answeredSinceFailure
	})
	if len(usable) == 0 {
		return nil
	}
	return usable[rand.N(len(usable))]
}

// needsQuickPing reports whether a spare is due for a ping without a pause. The caller holds the mutex of the Set.
func (e *Endpoint) needsQuickPing() bool { return !e.HTTP.Connected() && e.failedPings < quickPings }

// postponePing schedules the endpoint's next ping after a random pause. The caller holds the mutex of the Set.
func (e *Endpoint) postponePing() {
	e.pingDue = time.Now().Add(minWarmPause + rand.N(maxWarmPause-minWarmPause))
}
