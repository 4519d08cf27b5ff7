//go:build unix

package lock

import (
	"context"
	"errors"
	"strings"
	"time"

	"fencepost/client"
)

const (
	// noteMark ends the holder label of a lease that is taken only to record a failed start.
	// Other versions of lock look for this text, so it must not change.
	noteMark       = " (noting a failed start)"
	maxHolderBytes = 256 // the cluster's limit
	askAgainAfter  = 100 * time.Millisecond
)

// marked returns a holder label with the noteMark, if that fits.
func marked(holder string) string {
	if len(holder)+len(noteMark) > maxHolderBytes {
		return holder
	}
	return holder + noteMark
}

// heldForNote reports whether an acquire was refused because of a holder with the noteMark.
func heldForNote(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && errors.Is(err, client.ErrHeld) && strings.HasSuffix(refusal.Holder, noteMark)
}

// acquireAfterNote retries an acquire that was refused, until the holder has no noteMark or the time is up.
// It doesn't queue, because a waiter would go on waiting behind a real holder.
func (k *lock) acquireAfterNote(ctx context.Context, c *client.Client, refusal error) (*client.Lease, error) {
	claim := k.Claim
	claim.Wait = 0
	for began := time.Now(); time.Since(began) < k.limits.retry; {
		select {
		case <-time.After(askAgainAfter):
		case <-ctx.Done():
			return nil, refusal
		}
		bounded, cancel := context.WithTimeout(ctx, k.Timeout)
		l, err := c.Acquire(bounded, k.Name, claim.Options()...)
		cancel()
		if !heldForNote(err) {
			return l, err
		}
		refusal = err
	}
	return nil, refusal
}
