//go:build unix

package lock

import (
	"context"
	"errors"
	"strings"
	"time"

	"fencepost/client"
)

// A lock whose command can't start acquires the lease briefly, only to note the failed start in the job's record.
// Meanwhile, a lock on a healthy machine may find the lease held. It must not conclude that the job is running, and
// skip it. So the failing lock appends failedStartSuffix to its holder label, and the healthy lock retries its acquire
// while it sees that suffix.

const (
	// failedStartSuffix is the suffix of the holder label of a lease that is acquired only to record a failed start.
	// Other versions of lock look for this text, so it must not change.
	failedStartSuffix = " (noting a failed start)"
	maxHolderBytes    = 256 // the cluster's limit on the length of a holder label
	acquireRetryDelay = 100 * time.Millisecond
)

// withFailedStartSuffix appends failedStartSuffix to a holder label, unless the label would become too long.
func withFailedStartSuffix(holder string) string {
	if len(holder)+len(failedStartSuffix) > maxHolderBytes {
		return holder
	}
	return holder + failedStartSuffix
}

// heldForFailedStart reports whether an acquire was refused because of a holder with the failedStartSuffix.
func heldForFailedStart(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && errors.Is(err, client.ErrHeld) && strings.HasSuffix(refusal.Holder, failedStartSuffix)
}

// acquireAfterFailedStart retries an acquire that was refused because of a holder with the failedStartSuffix. refusal
// is that error. It stops at any other result, or after k.limits.retry, which is long enough for such a holder's lease
// to expire.
//
// It polls instead of joining the lease's queue. If a lock that really runs the job got the lease next, a waiter would
// keep waiting for that job.
func (k *lock) acquireAfterFailedStart(ctx context.Context, c *client.Client, refusal error) (*client.Lease, error) {
	claim := k.Claim
	claim.Wait = 0
	for began := time.Now(); time.Since(began) < k.limits.retry; {
		select {
		case <-time.After(acquireRetryDelay):
		case <-ctx.Done():
			return nil, refusal
		}
		bounded, cancel := context.WithTimeout(ctx, k.Timeout)
		l, err := c.Acquire(bounded, k.Name, claim.Options()...)
		cancel()
		if !heldForFailedStart(err) {
			return l, err
		}
		refusal = err
	}
	return nil, refusal
}
