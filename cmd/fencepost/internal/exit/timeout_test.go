package exit

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"fencepost/client"
)

func TestATimeoutRewordsOnlyTheCancellation(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(Timeout(time.Second))
	const timedOut = "timed out after 1s (--timeout sets this time)"
	cancelled := &client.OutcomeError{Call: "put a", Unknown: true, Attempts: 2, Key: "k", Last: context.Canceled}
	refused := &client.OutcomeError{Call: "get a", Attempts: 2, Last: errors.New("connection refused")}
	for _, tt := range []struct {
		err  error
		want string
	}{
		{fmt.Errorf("not recorded: %w", cancelled), "not recorded: " + timedOut + ": put a: outcome unknown: it may have happened (attempts: 2)"},
		{refused, timedOut + ": get a: unavailable (attempts: 2); cause: connection refused"},
		{fmt.Errorf("read: %w", context.Canceled), timedOut},
		{errors.New("the disk is full"), "the disk is full"},
	} {
		got := ExplainTimeout(ctx, tt.err)
		if got.Error() != tt.want || Code(got) != Code(tt.err) {
			t.Errorf("got %q with exit code %d, want %q with %d", got, Code(got), tt.want, Code(tt.err))
		}
	}
	if got := ExplainTimeout(ctx, nil); got != nil {
		t.Errorf("a success just before the timeout became %v", got)
	}
}
