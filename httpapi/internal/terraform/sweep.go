package terraform

import (
	"context"
	"strings"
	"sync"
	"time"

	"fencepost/fsm"
	"fencepost/httpapi/internal/service"
)

// sweepInterval is how often the leader looks for abandoned uploads.
const sweepInterval = time.Minute

// A sweeper periodically deletes the parts of abandoned uploads: those that were interrupted and never retried.
type sweeper struct {
	cancel context.CancelFunc // interrupts a running sweep, and prevents further ones

	mu    sync.Mutex // guards timer, and is held during a sweep, so that stop waits for it
	timer *time.Timer
}

// start runs b.sweep every sweepInterval, as a caller that needs no permissions.
func (s *sweeper) start(b *Backend, authorizer *service.Authorizer) {
	ctx, cancel := context.WithCancel(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel, s.timer = cancel, time.AfterFunc(sweepInterval, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if ctx.Err() == nil {
			// A caller that is a node and has no principal may do everything.
			b.sweep(ctx, &service.Caller{Authorizer: authorizer, Node: true})
			s.timer.Reset(sweepInterval)
		}
	})
}

func (s *sweeper) stop() {
	s.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer.Stop()
}

// sweep deletes the parts of abandoned uploads, if this node is the leader. An upload writes the marker key nextKey
// before its parts, and deletes it with its last write. So an upload is abandoned if that marker still exists, and the
// lease has no last holder. A name is left alone as long as a holder, even an expired one, can still save.
func (b *Backend) sweep(ctx context.Context, c *service.Caller) {
	if !b.node.Status().IsLeader {
		return
	}
	for _, name := range b.allNames(ctx) {
		abandoned := func(s *fsm.State) bool { return stored(s, name, name+nextKey) != nil && s.LastHolder(name) == nil }
		var found bool
		// Check with a cheap stale read first.
		if _, err := b.node.Read(ctx, service.StaleRead, func(s *fsm.State) { found = abandoned(s) }); err != nil || !found {
			continue
		}
		// The stale read may be outdated, for example on a new leader, so confirm it with a linearizable read.
		if _, err := b.node.Read(ctx, service.LinearizableRead, func(s *fsm.State) { found = abandoned(s) }); err != nil || !found {
			continue
		}
		// Deleting the parts needs a fencing token, so take the lock. "cleaning up" appears in the holder's label.
		w := writer{Request: Request{Attempt: service.Attempt{Received: time.Now(), AtLeader: true}, Name: name}, backend: b, caller: c}
		if w.acquire(ctx, "cleaning up") != nil {
			continue // try again in the next sweep
		}
		if err := w.dropUnfinished(ctx); err != nil {
			b.log.Warn("deleting the parts of an unfinished Terraform state failed", "name", name, "error", err)
		}
		w.release(ctx)
	}
}

// allNames returns the names that may have states: the leases under "tf/" that own keys under "tf/". It uses stale
// reads, one page of keys at a time. If a read fails, it returns the names found so far.
func (b *Backend) allNames(ctx context.Context) (names []string) {
	const pageKeys = 256
	seen := map[string]bool{}
	for after, more := "", true; more; {
		var page []*fsm.Key
		if _, err := b.node.Read(ctx, service.StaleRead, func(s *fsm.State) { page, more = s.Keys(prefix, after, pageKeys) }); err != nil {
			break
		}
		for _, k := range page {
			after = k.Key
			if !seen[k.Lease] && strings.HasPrefix(k.Lease, prefix) {
				seen[k.Lease], names = true, append(names, k.Lease)
			}
		}
	}
	return names
}
