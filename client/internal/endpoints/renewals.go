package endpoints

import (
	"context"
	"errors"
	"time"

	"fencepost/client/internal/transport"
)

// A poll is needless while renewals show that the members are unchanged. Other polls can wait, so they give way to renewals.

const (
	// slowRenewal shows a cluster that has enough to do.
	slowRenewal = 250 * time.Millisecond
	// pollWindow is how soon after a renewal a poll may begin.
	pollWindow = 100 * time.Millisecond
	// maxPollPause is how long polls give way at most.
	maxPollPause = 20 * time.Second
)

var errPollSkipped = errors.New("the poll has given way to renewals")

// A renewal is the latest one of any lease.
type renewal struct {
	at   time.Time // when an attempt last ended, or became overdue
	slow bool
}

// NoteRenewal notes how long the latest renewal has taken so far, with all its attempts.
func (s *Set) NoteRenewal(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.renewal = renewal{at: time.Now(), slow: took >= slowRenewal}
}

// A membersDigest is from the latest answer that had one.
type membersDigest struct {
	value string
	at    time.Time
}

// NoteMembers notes the digest of the members in an answer, unless it is "".
func (s *Set) NoteMembers(digest string) {
	if digest == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members = membersDigest{digest, time.Now()}
}

// confirms reports whether a recent and quick renewal has shown that a listing, which may be nil, still holds.
func (s *Set) confirms(l *Listing) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return l != nil && l.digest == s.members.value && time.Since(s.members.at) < pollEvery && !s.renewal.slow
}

func (s *Set) latestRenewal() renewal {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.renewal
}

// isRecent reports whether the next renewal is likely to come before the next poll.
func (r renewal) isRecent() bool { return time.Since(r.at) < pollEvery }

// delaysPoll reports whether a poll waits for the next renewal. Right after one, the node has just answered,
// and the poll can't have the only connection when a renewal needs it.
func (r renewal) delaysPoll() bool { return r.isRecent() && time.Since(r.at) > pollWindow }

// pickForPoll goes where the renewals go, if there are any.
func (s *Set) pickForPoll() *Endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pick(s.renewal.isRecent())
}

// askBesideRenewals asks a node for the members, or returns errPollSkipped. While leases are renewed often,
// it asks only if that is quick, and leaves it to them to connect.
func (d *Discovery) askBesideRenewals(ctx context.Context, node *Endpoint) (*Listing, error) {
	latest := d.set.latestRenewal()
	if latest.isRecent() && time.Since(d.askedAt) < maxPollPause {
		if latest.slow {
			return nil, errPollSkipped
		}
		ctx = transport.WithoutDial(ctx)
	}
	cluster, err := node.Cluster(ctx)
	if errors.Is(err, transport.ErrNoIdleConnection) {
		return nil, errPollSkipped
	}
	d.askedAt = time.Now()
	return cluster, err
}
