package endpoints

import (
	"context"
	"errors"
	"time"

	"fencepost/client/internal/transport"
)

// This file keeps polls (Discovery's requests for the list of members) from disturbing lease renewals, which matter
// more. It has three rules:
//
//   - The answer to a renewal carries a digest of the members. While that is unchanged, no poll is needed.
//   - A poll runs right after a renewal, on the connection that the renewal has left idle.
//   - Polls are skipped while renewals are slow.
//
// "Recent" means within pollEvery, the usual interval between polls.

const (
	// A renewal that takes slowRenewal or longer shows that the cluster is busy.
	slowRenewal = 250 * time.Millisecond
	// While leases are being renewed, a poll may begin only within pollWindow after a renewal.
	pollWindow = 100 * time.Millisecond
	// maxPollPause is the longest time for which polls are skipped in favour of renewals.
	maxPollPause = 20 * time.Second
)

var errPollSkipped = errors.New("the poll has given way to renewals")

// A renewal describes the client's latest renewal, of whichever lease.
type renewal struct {
	at   time.Time // when an attempt last ended, or became overdue
	slow bool      // it has taken slowRenewal or longer
}

// NoteRenewal records how long the latest renewal has taken so far, with all its attempts.
func (s *Set) NoteRenewal(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.renewal = renewal{at: time.Now(), slow: took >= slowRenewal}
}

// A membersDigest is a digest of the cluster's members, with the time at which an answer brought it.
type membersDigest struct {
	value string
	at    time.Time
}

// NoteMembers records the digest of the members that an answer carried. It ignores an empty digest.
func (s *Set) NoteMembers(digest string) {
	if digest == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latestDigest = membersDigest{digest, time.Now()}
}

// isUpToDate reports whether listing, the answer to an earlier poll, is still up to date. That is so if the latest
// digest matches it and is recent, and the latest renewal was not slow. It returns false for a nil listing.
func (s *Set) isUpToDate(listing *Listing) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return listing != nil && listing.digest == s.latestDigest.value && time.Since(s.latestDigest.at) < pollEvery && !s.renewal.slow
}

func (s *Set) latestRenewal() renewal {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.renewal
}

// isRecent reports whether the renewal was less than a poll interval ago. If so, the next renewal is likely to come
// before the next poll.
func (r renewal) isRecent() bool { return time.Since(r.at) < pollEvery }

// delaysPoll reports whether a poll should be put off until just after the next renewal: leases are being renewed, but
// the pollWindow after the latest renewal has passed. Just after a renewal is the best moment, because the node has
// just answered, and the poll won't occupy the only connection when a renewal needs it.
func (r renewal) delaysPoll() bool { return r.isRecent() && time.Since(r.at) > pollWindow }

// pickForPoll returns the endpoint for a poll. While leases are being renewed, it chooses as the renewals do.
func (s *Set) pickForPoll() *Endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	avoidHandshake := s.renewal.isRecent()
	return s.pick(avoidHandshake)
}

// askUnlessDisturbing asks node for the members. While leases are being renewed, it returns errPollSkipped instead if
// the latest renewal was slow, or if the poll would need a new connection. After maxPollPause without a poll, it asks
// regardless.
func (d *Discovery) askUnlessDisturbing(ctx context.Context, node *Endpoint) (*Listing, error) {
	latest := d.set.latestRenewal()
	if latest.isRecent() && time.Since(d.lastPollAt) < maxPollPause {
		if latest.slow {
			return nil, errPollSkipped
		}
		ctx = transport.WithoutDial(ctx) // fail with ErrNoIdleConnection rather than open a connection
	}
	cluster, err := node.Cluster(ctx)
	if errors.Is(err, transport.ErrNoIdleConnection) {
		return nil, errPollSkipped
	}
	d.lastPollAt = time.Now()
	return cluster, err
}
