package call

import (
	"context"
	"errors"
	"time"

	"fencepost/client/internal/retry"
)

// lastAttemptTimeout bounds a clean-up whose context had ended before it began.
const lastAttemptTimeout = time.Second

var errAbandoned = errors.New("clean-up is abandoned")

// Abandoned returns an ended context with which not even a clean-up is sent. It is a context, and not an
// argument, because package partition passes it through the public Release.
func Abandoned() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(errAbandoned)
	return ctx
}

// runOrCleanUp is run, except that a clean-up whose context has ended is still sent once.
func (c *call) runOrCleanUp(ctx context.Context) (Answer, error) {
	if !c.req.Cleanup || !isDone(ctx) || errors.Is(context.Cause(ctx), errAbandoned) {
		return c.run(ctx)
	}
	shortCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastAttemptTimeout)
	defer cancel()
	c.sendOnce = true
	c.req.NoLateAnswer = true
	answer, err := c.run(shortCtx)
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
// try. Spare is the number of configured endpoints minus one.
func (c *call) isLastAttempt(r retry.Result) bool {
	return c.sendOnce && r.Next == retry.AfterBackoff && (r.Sent || c.loop.Attempts > c.Nodes.Spare())
}
