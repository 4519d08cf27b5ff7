// Package problem is how the parts of the API refuse a request: with an error that has a code.
// Whoever answers the client turns it into a document, in one place.
package problem

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"fencepost/cluster"
	"fencepost/cluster/feed"
	"fencepost/httpapi/wire"
)

// Error is a refusal, without the status and title, which follow from its code.
type Error wire.Problem

func (e *Error) Error() string { return string(e.Code) + ": " + e.Detail }

// New is a refusal with a code and a word about it.
func New(code wire.Code, detail string) error { return &Error{Code: code, Detail: detail} }

// Invalid names the field that is wrong.
func Invalid(field, detail string) error {
	field = Excerpt(field, MaxEcho)
	return &Error{Code: wire.CodeInvalidRequest, Field: field, Detail: field + " " + detail}
}

// InElement puts the element of an array before the field that err names.
func InElement(array string, i int, err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		element := array + "[" + strconv.Itoa(i) + "]."
		e.Field, e.Detail = element+e.Field, element+e.Detail
	}
	return err
}

// TooLateToAsk refuses a request whose key was made for this very attempt, and has expired.
func TooLateToAsk() *Error {
	return &Error{Code: wire.CodeOverloaded, Detail: "it took too long to get to the log, or the node that took it is far behind: nothing was changed"}
}

// Of turns an error of the node into an *Error; one that it doesn't know stays as it is. For a mutation,
// every error that does not say that surely nothing was applied is 504 or 500, never 503 (P10).
func Of(err error, mutation bool) error {
	var quota *cluster.QuotaError
	var queue *cluster.QueueFullError
	var compacted *feed.CompactedError
	var notUnderstood *cluster.NotUnderstoodError // a member is too old to support the command
	unknown := errors.Is(err, cluster.ErrOutcomeUnknown) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	switch {
	case unknown && mutation:
		return New(wire.CodeOutcomeUnknown, "the change may have been applied") // a client's user can't follow advice about the key
	case unknown:
		return New(wire.CodeOverloaded, "the read did not end in time")
	case errors.As(err, &notUnderstood):
		return New(wire.CodeNotReady, notUnderstood.Error())
	case errors.As(err, &quota):
		return New(wire.CodeQuotaReached, err.Error())
	case errors.As(err, &queue):
		return New(wire.CodeQueueFull, queue.Error())
	case errors.As(err, &compacted):
		return &Error{Code: wire.CodeCompacted, Oldest: compacted.Oldest, Detail: fmt.Sprintf(
			"events before index %d are not kept any more: list again, and watch from that answer's Fencepost-Index + 1", compacted.Oldest)}
	}
	text := err.Error()
	for _, known := range [...]struct {
		err    error
		code   wire.Code
		detail string
	}{
		{cluster.ErrNoLeader, wire.CodeNoLeader, ""},
		{cluster.ErrShuttingDown, wire.CodeShuttingDown, ""},
		{cluster.ErrOverloaded, wire.CodeOverloaded, ""},
		{cluster.ErrCatchingUp, wire.CodeNotReady, text + ": try again, or ask another node"},
		{feed.ErrTooManyWatchers, wire.CodeTooManyRequests, "this node serves as many watches as it may: close watches, use another node, or raise --max-watchers"},
		{cluster.ErrTooManyBackups, wire.CodeTooManyRequests, text + "; another node may have room"},
		{cluster.ErrNameInUse, wire.CodeNameInUse, text},
		{cluster.ErrUnknownMember, wire.CodeNotFound, text},
		{cluster.ErrLosesQuorum, wire.CodeLosesQuorum, text},
		{cluster.ErrNotEligible, wire.CodeNotEligible, text},
		{cluster.ErrRemoved, wire.CodeRemoved, text},
		{cluster.ErrUnproven, wire.CodeUnproven, text},
	} {
		if errors.Is(err, known.err) {
			return New(known.code, known.detail)
		}
	}
	return err
}
