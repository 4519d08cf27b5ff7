//go:build unix

package lock

import (
	"context"
	"errors"
	"fmt"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/pgfence"
)

// acquireFenced acquires the lease, and shuts its former holders out of the database, if there is one.
func (k *lock) acquireFenced(ctx context.Context, c *client.Client) (*client.Lease, error) {
	if k.Fence == nil {
		return k.acquire(ctx, c)
	}
	// A standby should fail now, and not when its turn comes.
	if err := k.beforeStart(ctx, nil, k.Fence.Check); err != nil {
		return nil, err
	}
	l, err := k.acquire(ctx, c)
	if err != nil {
		return nil, err
	}
	err = k.beforeStart(l.Context(), l, func(ctx context.Context) error { return k.Fence.Raise(ctx, l.Token()) })
	if err != nil {
		k.release(l, releaseTimeout)
		return nil, err
	}
	return l, nil
}

// beforeStart runs a step without which the command must not start. l is nil if we don't hold the lease yet.
func (k *lock) beforeStart(ctx context.Context, l *client.Lease, step func(context.Context) error) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// untilSignal runs the function. If such a signal arrives meanwhile, it calls cancel, and returns the signal.
	if interruptedBy := k.untilSignal(cancel, func() { err = step(ctx) }); interruptedBy != nil {
		err = fmt.Errorf("%s while waiting for the database", interruptedBy)
	} else if ctx.Err() != nil {
		err = context.Cause(ctx)
	} else if err != nil {
		k.recordFailedStart(ctx, l, reasonFence)
	}
	return NotStarted("the command was not started", err)
}

// recheckFence warns if the command has left its login or a table unprotected. A signal ends the check.
func (k *lock) recheckFence() {
	if k.Fence == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var err error
	interruptedBy := k.untilSignal(cancel, func() { err = k.Fence.Recheck(ctx) })
	switch {
	case interruptedBy != nil: // the user wants lock to exit, so print nothing
	case errors.Is(err, pgfence.ErrPasswordRejected):
		say(k.progress(), "could not check the fence again after the command: %v", err)
	case err != nil:
		say(k.Stderr, "warning: checking the fence after the command: %v", err)
	}
}
