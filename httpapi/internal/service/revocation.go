package service

import (
	"context"
	"slices"
	"sync"
	"time"

	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// Watches and waits outlast the permissions that admitted them, so they are checked again.

// StillWatches says whether the caller of a watch still may, and its credentials still hold.
func (c *Caller) StillWatches(prefix string) bool {
	return (c.unrestricted() || c.allowed(access.Watch, prefix)) && c.stillAuthenticated()
}

// stillAuthenticated says whether what the caller has proved itself with would be accepted now.
func (c *Caller) stillAuthenticated() bool {
	if c.Guard.access == nil {
		return true
	}
	switch p := c.Guard.access.Policy(); {
	case c.Bearer != "":
		return p.ByToken(c.Bearer) == c.Principal
	case c.Certificate != "":
		return p.ByCertificate(c.Certificate) == c.Principal
	case c.NodeSecret != "":
		return slices.Contains(p.NodeSecrets(), c.NodeSecret)
	}
	return true
}

// A Wait watches over the permission and the credentials of a caller that waits for a lease.
type Wait struct {
	Context context.Context // ends when they are gone

	caller   *Caller
	name     string
	end      context.CancelFunc
	watching sync.WaitGroup
}

// Waiting prepares a Wait. The caller must End it.
func (c *Caller) Waiting(ctx context.Context, name string) *Wait {
	w := &Wait{caller: c, name: name}
	w.Context, w.end = context.WithCancel(ctx)
	return w
}

// Begin starts to watch.
func (w *Wait) Begin() {
	if w.caller.Guard.access != nil {
		w.watching.Go(w.watch)
	}
}

// End stops watching.
func (w *Wait) End() {
	w.end()
	w.watching.Wait()
}

// over says that the caller must not be answered with the lease.
func (w *Wait) over() bool {
	c := w.caller
	return !c.unrestricted() && !c.allowed(access.Acquire, w.name) || !c.stillAuthenticated()
}

func (w *Wait) watch() {
	defer w.end()
	source := w.caller.Guard.access
	for changed := source.Changed(); w.Context.Err() == nil && !w.over(); changed = source.Changed() {
		var expiry <-chan time.Time
		if expires := source.Policy().Token(w.caller.Bearer).Expires; !expires.IsZero() {
			expiry = time.After(min(time.Until(expires), time.Minute)) // the wall clock may be set meanwhile
		}
		select {
		case <-changed:
		case <-expiry:
		case <-w.Context.Done():
		}
	}
}

// Refusal says why the caller may not wait any more, and writes that down; nil: it may. A dropped node
// secret ends a wait, too, but is not the client's fault: it repeats its request, and keeps its place.
func (w *Wait) Refusal() error {
	c := w.caller
	if err := c.May(access.Acquire, w.name); err != nil || c.Node || c.stillAuthenticated() {
		return err
	}
	const why = "the credentials of this request expired or were revoked while it waited"
	c.auditRefusal(why)
	return problem.New(wire.CodeUnauthenticated, why)
}
