package call

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fencepost/client/internal/endpoints"
)

// This file moves watches and mirrors away from a node that another call has found silent. They are quiet most of the
// time, so they would take much longer to notice that themselves.
//
// A timeout alone is no reason to move: if the whole cluster is slow, a wave of new connections would slow it further.
// So a subscription moves only if another node has answered the same call, and the subscription itself has delivered
// nothing since that call was sent to its node.

// Unanswered records the nodes that have left an attempt of one call unanswered. The zero value is ready for use. It
// is safe for concurrent use, since the attempts of a call may overlap.
type Unanswered struct {
	mu     sync.Mutex                        // guards sentAt
	sentAt map[*endpoints.Endpoint]time.Time // when the first such attempt was sent to each node
}

func (u *Unanswered) add(node *endpoints.Endpoint, sent time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.sentAt == nil {
		u.sentAt = make(map[*endpoints.Endpoint]time.Time)
	}
	if _, known := u.sentAt[node]; !known {
		u.sentAt[node] = sent
	}
}

// take returns the record, and empties it.
func (u *Unanswered) take() map[*endpoints.Endpoint]time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	sentAt := u.sentAt
	u.sentAt = nil
	return sentAt
}

// leaveSilentNodes is for an attempt whose answer decides its call. It disconnects the silent subscriptions at the
// other nodes that have left the call unanswered. Their watches and mirrors then reconnect.
func (c *Caller) leaveSilentNodes(answered *attempt) {
	sentAt := answered.unanswered.take()
	maps.DeleteFunc(sentAt, func(node *endpoints.Endpoint, sent time.Time) bool {
		// The answering node was only slow. A node that was asked after it has had less time, so it may be just as fast.
		return node == answered.node || !sent.Before(answered.began)
	})
	if len(sentAt) == 0 {
		return
	}
	for _, s := range c.subscriptions.list() {
		if sent, unanswered := sentAt[s.node]; unanswered && s.silentSince(sent) {
			s.disconnect(fmt.Errorf("%s is silent, and %s has answered in its place", s.node.URL, answered.node.URL))
		}
	}
}

// subscriptions is the set of a client's open subscriptions. The zero value is ready for use.
type subscriptions struct {
	mu   sync.Mutex // guards open
	open map[*Subscription]struct{}
}

func (all *subscriptions) add(s *Subscription) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.open == nil {
		all.open = make(map[*Subscription]struct{})
	}
	all.open[s] = struct{}{}
}

func (all *subscriptions) remove(s *Subscription) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.open, s)
}

func (all *subscriptions) list() []*Subscription {
	all.mu.Lock()
	defer all.mu.Unlock()
	return slices.Collect(maps.Keys(all.open))
}
