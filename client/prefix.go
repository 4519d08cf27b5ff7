package client

import (
	"context"
	"errors"
	"strconv"
	"unicode/utf8"

	"fencepost/httpapi/wire"
)

// DeletePrefixOptions say how to delete by prefix.
type DeletePrefixOptions struct {
	DryRun bool // change nothing, and only count
	// Keys that were written after the index AsOf are kept; 0: after the call began. With the AsOf
	// of a dry run, only keys that it listed are deleted.
	AsOf uint64
	// Progress, if set, is called after each step, which in a dry run lists its keys. An error ends the call.
	Progress func(step *wire.DeletedPrefix) error
}

// DeletePrefix deletes all keys that begin with prefix, whichever lease owns them. It is for
// admins. The prefix is literal, and must not be empty. Watermarks stay, and each key keeps its
// owner for as long as a current holder of that lease can write.
//
// It works in steps, each of which is atomic, and returns their sum, without Keys. After an error,
// the sum has the steps that were answered, and with ErrUnknown one more may have happened. Repeat
// the call with the returned AsOf to finish it. It ignores a key from WithIdempotencyKey.
func (c *Client) DeletePrefix(ctx context.Context, prefix string, o DeletePrefixOptions) (wire.DeletedPrefix, error) {
	ctx = WithIdempotencyKey(ctx, "")
	sum := wire.DeletedPrefix{AsOf: o.AsOf, DryRun: o.DryRun}
	if sum.AsOf == 0 && !o.DryRun { // so that even the first step can be repeated safely
		first, err := c.deletePrefixStep(ctx, wire.DeletePrefixRequest{Prefix: prefix, DryRun: true})
		if err != nil {
			return sum, err
		}
		sum.AsOf = first.AsOf
	}
	for {
		step, err := c.deletePrefixStep(ctx, wire.DeletePrefixRequest{Prefix: prefix, DryRun: o.DryRun, After: sum.Next, AsOf: sum.AsOf})
		if err != nil {
			return sum, err
		}
		sum.Count, sum.Bytes, sum.Kept = sum.Count+step.Count, sum.Bytes+step.Bytes, sum.Kept+step.Kept
		sum.AsOf, sum.Next = step.AsOf, step.Next
		if o.Progress != nil {
			err = o.Progress(step)
		}
		if err != nil || sum.Next == "" {
			return sum, err
		}
	}
}

func (c *Client) deletePrefixStep(ctx context.Context, r wire.DeletePrefixRequest) (*wire.DeletedPrefix, error) {
	what := "delete prefix " + strconv.Quote(r.Prefix)
	if !utf8.ValidString(r.Prefix) { // JSON would replace those bytes, and so name other keys
		return nil, errors.New(what + ": the prefix must be UTF-8")
	}
	q, err := jsonCall(what, "/v1/delete-prefix", r)
	if err != nil {
		return nil, err
	}
	q.ambiguous404 = true
	q.read = r.DryRun
	step := new(wire.DeletedPrefix)
	a, err := c.into(ctx, q, step)
	if err == nil && step.Next != "" && step.Next <= r.After {
		err = unreadable(q, a, errors.New("next does not move on"))
	}
	return step, err
}
