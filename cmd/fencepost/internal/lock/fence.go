//go:build unix

package lock

import (
	"context"
	"errors"
	"fmt"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/pgfence"
)

// This file implements --fence and --fence-login: before the command starts, lock makes a PostgreSQL database refuse
// the former holders of the lease. Package pgfence does the work in the database.

// acquireFenced acquires the lease. If a database is to be fenced, it then shuts the former holders out of that
// database. If that fails, it releases the lease.
func (k *lock) acquireFenced(ctx context.Context, c *client.Client) (*client.Lease, error) {
	if k.Fence == nil {
		return k.acquire(ctx, c)
	}
	// Check the database before waiting for the lease. A misconfigured standby machine should fail now, and not when
	// it has to take over.
	if err := k.beforeStart(ctx, nil, k.Fence.Check); err != nil {
		return nil, err
	}
	l, err := k.acquire(ctx, c)
	if err != nil {
		return nil, err
	}
	// Raise stores our token in the database, which shuts the former holders out. l.Context() is done if the lease is
	// lost meanwhile.
	err = k.beforeStart(l.Context(), l, func(ctx context.Context) error { return k.Fence.Raise(ctx, l.Token()) })
	if err != nil {
		k.release(l, releaseTimeout)
		return nil, err
	}
	return l, nil
}

// beforeStart runs a step in the database that must succeed before the command starts. l is nil if we don't hold the
// lease yet. A signal that asks lock to exit interrupts the step, and so does ctx. If the step fails without such an
// interruption, and the job runs once, beforeStart notes in the job's record that the job could not start.
func (k *lock) beforeStart(ctx context.Context, l *client.Lease, step func(context.Context) error) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if interruptedBy := k.runInterruptibly(cancel, func() { err = step(ctx) }); interruptedBy != nil {
		err = fmt.Errorf("%s while waiting for the database", interruptedBy)
	} else if ctx.Err() != nil {
		err = context.Cause(ctx)
	} else if err != nil {
		k.recordFailedStart(ctx, l, reasonFence)
	}
	return NotStarted("the command was not started", err)
}

// recheckFence warns if the command has left its login or a table unprotected. A signal that asks lock to exit
// interrupts the check.
func (k *lock) recheckFence() {
	if k.Fence == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var err error
	interruptedBy := k.runInterruptibly(cancel, func() { err = k.Fence.Recheck(ctx) })
	switch {
	case interruptedBy != nil: // the user wants lock to exit, so print nothing
	case errors.Is(err, pgfence.ErrPasswordRejected):
		// A short-lived password may expire during any job, so this is no warning: --quiet silences k.progress().
		say(k.progress(), "could not check the fence again after the command: %v", err)
	case err != nil:
		say(k.Stderr, "warning: checking the fence after the command: %v", err)
	}
}
