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
	// AsOf keeps the keys that were written after this index; 0 means after the call began.
	// Pass the AsOf of a dry run to delete only keys that it has listed.
	AsOf uint64
	// Progress, if set, is called after each step. In a dry run, a step lists its keys. An error ends the call.
	Progress func(step *DeletedPrefix) error
}

// DeletePrefix deletes all keys that begin with prefix, whichever lease they belong to. It needs admin permission.
// The prefix has no wildcards, and must not be empty. Watermarks stay. A deleted key still belongs to its
// lease for as long as a current holder of that lease can write.
//
// It works in atomic steps, and returns their sum, without Keys. After an error, the sum has the steps that were
// answered; with [ErrUnknown], one more may have been applied. To finish, repeat the call with the returned AsOf.
// It ignores a key from [WithIdempotencyKey].
func (c *Client) DeletePrefix(ctx context.Context, prefix string, o DeletePrefixOptions) (DeletedPrefix, error) {
	ctx = WithIdempotencyKey(ctx, "")
	sum := DeletedPrefix{AsOf: o.AsOf, DryRun: o.DryRun}
	if sum.AsOf == 0 && !o.DryRun { // so that even the first step can be repeated safely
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

func deletePrefixStep(ctx context.Context, c *Client, r wire.DeletePrefixRequest) (*DeletedPrefix, error) {
	what := "delete prefix " + strconv.Quote(r.Prefix)
	if !utf8.ValidString(r.Prefix) { // JSON would replace those bytes, and so name other keys
		return nil, errors.New(what + ": the prefix must be UTF-8")
	}
	req := call.Post("/v1/delete-prefix")
	req.ReadOnly = r.DryRun
	req.Ambiguous404 = true
	step := new(DeletedPrefix)
	answer, err := c.post(ctx, what, &req, r, step)
	if err == nil && step.Next != "" && step.Next <= r.After {
		err = callError(what, answer.Malformed(errors.New("next does not move on")))
	}
	return step, err
}
