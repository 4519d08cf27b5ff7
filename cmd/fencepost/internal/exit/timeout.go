package exit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/internal/causes"
)

// A Timeout is the error for work that has run out of time. A subcommand that restarts or extends the time of --timeout
// can't use a context's deadline. It cancels the context from a timer, with a Timeout as the cause.
type Timeout time.Duration

func (t Timeout) Error() string {
	return fmt.Sprintf("timed out after %s (--timeout sets this time)", time.Duration(t))
}

// ExplainTimeout rewords err if a Timeout has cancelled ctx and so caused it. Such an error would say "context
// canceled", as if the user had interrupted the command. Any other error is returned as it is. The exit code and the
// advice stay the same.
func ExplainTimeout(ctx context.Context, err error) error {
	timeout, timedOut := errors.AsType[Timeout](context.Cause(ctx))
	if !timedOut {
		return err
	}
	cancelled := func(err error) bool { return errors.Is(err, context.Canceled) || errors.Is(err, timeout) }
	call, unanswered := errors.AsType[*client.OutcomeError](err)
	if !unanswered {
		if cancelled(err) { // reading a response was cut off
			return timeout
		}
		return err
	}
	// A copy of only the exported fields knows nothing of the cancellation.
	outcome := &client.OutcomeError{Call: call.Call, Unknown: call.Unknown, Attempts: call.Attempts, Key: call.Key}
	if !cancelled(call.Last) {
		outcome.Last = call.Last
		causes.Set(outcome, causes.Of(call))
	}
	before, after, _ := strings.Cut(err.Error(), call.Error()) // what the errors that wrap call have added
	return fmt.Errorf("%s%w: %w%s", before, timeout, outcome, after)
}
