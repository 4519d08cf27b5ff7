package call

import (
	"context"
	"errors"
	"time"

	"fencepost/client/internal/retry"
)

// A clean-up is a call that releases a lease, or cancels an acquire. This file gives a clean-up one last attempt if its
// context is already done. Otherwise, a program that releases with a cancelled context would leave its lease held until
// it expires.

// lastAttemptTimeout limits a clean-up whose context was done before the call began.
const lastAttemptTimeout = time.Second

var errAbandoned = errors.New("clean-up is abandoned")

// Abandoned returns a cancelled context that suppresses the last attempt, so that a clean-up sends nothing at all.
// Releasing a lease with it only stops the renewals, and leaves the lease to expire. It is a context and not an
// argument, because package partition can only reach this code through the public Release method.
func Abandoned() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(errAbandoned)
	return ctx
}

// runOrCleanUp makes the call's attempts, by calling run. If the call is a clean-up and ctx is already done, it uses a
// short context instead, and sends the request once. A context from Abandoned gets no such last attempt.
func (c *call) runOrCleanUp(ctx context.Context) (Answer, error) {
	if !c.req.Cleanup || !isDone(ctx) || errors.Is(context.Cause(ctx), errAbandoned) {
		return c.run(ctx)
	}
	shortCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastAttemptTimeout)
	defer cancel()
	c.sendOnce = true
	c.req.NoHedging = true
	answer, err := c.run(shortCtx)
	// If no answer has decided the call, name the original context's error as the cause, and not that of shortCtx.
	if failure, ok := err.(*Failure); ok {
		failure.Reason.Cause = ctx.Err()
	}
	return answer, err
}

// isDone reports whether ctx is done, or its deadline has passed although its timer has not fired yet.
func isDone(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() != nil || ok && time.Until(deadline) <= 0
}

// isLastAttempt reports whether a call with sendOnce must stop after the attempt with result r. It must stop if the
// retry loop would otherwise pause and retry (AfterBackoff), and either the request was sent, or no node is left to
// try.
func (c *call) isLastAttempt(r retry.Result) bool {
	return c.sendOnce && r.Next == retry.AfterBackoff && (r.Sent || c.loop.Attempts > c.Nodes.OtherNodeCount())
}
