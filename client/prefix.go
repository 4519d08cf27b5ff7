package client

import (
	"context"
	"errors"
	"strconv"
	"unicode/utf8"

	"fencepost/client/internal/call"
	"fencepost/httpapi/wire"
)

// DeletePrefixOptions are the options of [Client.DeletePrefix].
type DeletePrefixOptions struct {
	// DryRun changes nothing, and only counts the keys that would be deleted.
	DryRun bool
	// AsOf is an index. Keys that were written after it are kept. 0 means the index at which the call begins.
	// Pass the AsOf of a dry run to delete only keys that it has listed.
	AsOf uint64
	// Progress, if set, is called after each step. In a dry run, a step lists its keys.
	// If Progress returns an error, DeletePrefix stops, and returns that error.
	Progress func(step *DeletedPrefix) error
}

// DeletePrefix deletes all keys that begin with prefix, whichever lease they belong to. It needs admin permission.
// The prefix has no wildcards, and must not be empty. The keys' watermarks stay, so old tokens still can't write them.
// A deleted key keeps its owner until the tokens that now hold that lease can no longer write.
//
// It works in steps, each of which atomically deletes some of the keys. It returns the totals of all steps, with
// the field Keys empty. After an error, the totals cover the steps that were answered. With [ErrUnknown], one more
// may have been applied. To finish, repeat the call with the returned AsOf.
// DeletePrefix ignores an idempotency key from [WithIdempotencyKey].
func (c *Client) DeletePrefix(ctx context.Context, prefix string, o DeletePrefixOptions) (DeletedPrefix, error) {
	ctx = withoutIdempotencyKey(ctx) // each step needs an idempotency key of its own
	// sum.Next is where the next step begins. It is empty before the first step, and after the last.
	sum := DeletedPrefix{AsOf: o.AsOf, DryRun: o.DryRun}
	// Get AsOf from a dry run before anything is deleted. Then, even if the first step fails, the caller can repeat
	// the call without deleting keys that were written meanwhile.
	if sum.AsOf == 0 && !o.DryRun {
		first, err := deletePrefixStep(ctx, c, wire.DeletePrefixRequest{Prefix: prefix, DryRun: true})
		if err != nil {
			return sum, err
		}
		sum.AsOf = first.AsOf
	}
	for {
		step, err := deletePrefixStep(ctx, c, wire.DeletePrefixRequest{Prefix: prefix, DryRun: o.DryRun, After: sum.Next, AsOf: sum.AsOf})
		if err != nil {
			return sum, err
		}
		sum.Count += step.Count
		sum.Bytes += step.Bytes
		sum.Kept += step.Kept
		sum.AsOf, sum.Next = step.AsOf, step.Next
		if o.Progress != nil {
			err = o.Progress(step)
		}
		if err != nil || sum.Next == "" {
			return sum, err
		}
	}
}

// deletePrefixStep sends the request for one step. It fails if the answer's Next does not advance, since
// DeletePrefix would then loop forever.
func deletePrefixStep(ctx context.Context, c *Client, r wire.DeletePrefixRequest) (*DeletedPrefix, error) {
	what := "delete prefix " + strconv.Quote(r.Prefix)
	if !utf8.ValidString(r.Prefix) { // JSON encoding would replace the invalid bytes, and so select other keys
		return nil, errors.New(what + ": the prefix must be UTF-8")
	}
	req := call.Post("/v1/delete-prefix")
	req.ReadOnly = r.DryRun
	step := new(DeletedPrefix)
	answer, err := c.post(ctx, what, &req, r, step)
	if err == nil && step.Next != "" && step.Next <= r.After {
		err = callError(what, answer.Malformed(errors.New("next does not move on")))
	}
	return step, err
}
