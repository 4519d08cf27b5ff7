package terraform

import (
	"context"
	"strings"
	"sync"
	"time"

	"fencepost/fsm"
	"fencepost/httpapi/internal/service"
)

// sweepEvery is how often the leader looks for abandoned uploads.
const sweepEvery = time.Minute

// A sweeper deletes the parts of uploads that were cut off and never repeated.
type sweeper struct {
	cancel context.CancelFunc

	mu    sync.Mutex // guards timer, and is held during a sweep, so that stop waits for it
	timer *time.Timer
}

// start runs b.sweep every sweepEvery, as a caller that needs no permissions.
func (s *sweeper) start(b *Backend, authorizer *service.Authorizer) {
	ctx, cancel := context.WithCancel(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel, s.timer = cancel, time.AfterFunc(sweepEvery, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if ctx.Err() == nil {
			// A caller that is a node and has no principal may do everything.
			b.sweep(ctx, &service.Caller{Authorizer: authorizer, Node: true})
			s.timer.Reset(sweepEvery)
		}
	})
}

func (s *sweeper) stop() {
	s.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer.Stop()
}

// sweep leaves a name alone for as long as a holder, even an expired one, may still save.
func (b *Backend) sweep(ctx context.Context, c *service.Caller) {
	if !b.node.Status().IsLeader {
		return
	}
	for _, name := range b.allNames(ctx) {
		abandoned := func(s *fsm.State) bool { return stored(s, name, name+nextKey) != nil && s.LastHolder(name) == nil }
		var found bool
		if _, err := b.node.Read(ctx, true, func(s *fsm.State) { found = abandoned(s) }); err != nil || !found {
			continue
		}
		// A new leader's state may be behind.
		if _, err := b.node.Read(ctx, false, func(s *fsm.State) { found = abandoned(s) }); err != nil || !found {
			continue
		}
		w := writer{Request: Request{Attempt: service.Attempt{Received: time.Now(), AtLeader: true}, Name: name}, backend: b, caller: c}
		if w.acquire(ctx, "cleaning up") != nil {
			continue // until the next sweep
		}
		if err := w.dropUnfinished(ctx); err != nil {
			b.log.Warn("deleting the parts of an unfinished Terraform state failed", "name", name, "error", err)
		}
		w.release(ctx)
	}
}

// allNames lists the leases that have keys where states are. It reads this node's state, a page at a time.
func (b *Backend) allNames(ctx context.Context) (names []string) {
	const pageKeys = 256
	seen := map[string]bool{}
	for after, more := "", true; more; {
		var page []*fsm.Key
		if _, err := b.node.Read(ctx, true, func(s *fsm.State) { page, more = s.Keys(prefix, after, pageKeys) }); err != nil {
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
