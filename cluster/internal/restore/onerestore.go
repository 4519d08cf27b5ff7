package restore

import (
	"context"
	"fmt"
	"sync"

	"fencepost/cluster/internal/lifecycle"
	"fencepost/fsm/fsmpb"
)

// oneRestore lets only one restore run on this node at a time. The zero value is ready to use.
type oneRestore struct {
	mu    sync.Mutex    // guards the other fields
	key   string        // the idempotency key of the running restore; "" if it has none
	ended chan struct{} // closed when the running restore ends; nil if none is running
}

// begin starts a restore, which the caller finishes by calling end. If another restore is running, it returns
// ErrRestoreRunning. But if that restore has the same idempotency key, begin waits for it to end: this call is a
// retry, and must not be refused while the earlier attempt may succeed (P10).
func (o *oneRestore) begin(ctx, closed context.Context, id *fsmpb.Request) (end func(), err error) {
	for {
		ended, sameKey := o.enter(id)
		switch {
		case ended == nil:
			return o.leave, nil
		case !sameKey:
			return nil, ErrRestoreRunning
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: it is under way: %w", lifecycle.ErrOutcomeUnknown, context.Cause(ctx))
		case <-closed.Done():
			return nil, fmt.Errorf("%w: the node is going down", lifecycle.ErrOutcomeUnknown)
		}
	}
}

// enter marks a restore as running, and returns a nil channel. If one is running already, it instead returns a
// channel that is closed when that restore ends, and whether that restore has the idempotency key of id.
func (o *oneRestore) enter(id *fsmpb.Request) (ended chan struct{}, sameKey bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.ended == nil {
		o.key, o.ended = id.GetKey(), make(chan struct{})
		return nil, true
	}
	return o.ended, o.key != "" && o.key == id.GetKey()
}

func (o *oneRestore) leave() {
	o.mu.Lock()
	defer o.mu.Unlock()
	close(o.ended)
	o.key, o.ended = "", nil
}

// runs reports whether a restore with the idempotency key of id is running.
func (o *oneRestore) runs(id *fsmpb.Request) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.ended != nil && o.key != "" && o.key == id.GetKey()
}
