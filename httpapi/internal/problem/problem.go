// Package problem defines the error with which all parts of the API refuse a request. It has one of the API's error
// codes and a human-readable detail. Package httpapi turns it into the answer's JSON body, which is called a problem
// (wire.Problem), in one place.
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

// Error is a refusal. Its HTTP status and title are left unset, because they follow from its code.
type Error wire.Problem

func (e *Error) Error() string { return string(e.Code) + ": " + e.Detail }

// New returns an *Error with the given code and detail.
func New(code wire.Code, detail string) error { return &Error{Code: code, Detail: detail} }

// Invalid returns an invalid_request refusal for a field. detail continues a sentence that begins with the field's
// name, such as "is required". A long name is shortened, because a client may have made it up.
func Invalid(field, detail string) error {
	field = Excerpt(field, MaxEcho)
	return &Error{Code: wire.CodeInvalidRequest, Field: field, Detail: field + " " + detail}
}

// InElement changes err, a refusal of a field, to name the array element that contains the field. For example, "token"
// becomes "leases[2].token". It returns err.
func InElement(array string, i int, err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		element := array + "[" + strconv.Itoa(i) + "]."
		e.Field, e.Detail = element+e.Field, element+e.Detail
	}
	return err
}

// TooLateToAsk returns the refusal for a request that took too long to reach the log. The client sent no idempotency
// key, so a node made one for this attempt, and that one has expired meanwhile. No earlier attempt can have used it, so
// nothing was changed, and the code is overloaded, which clients retry.
func TooLateToAsk() *Error {
	return &Error{Code: wire.CodeOverloaded, Detail: "it took too long to get to the log, or the node that took it is far behind: nothing was changed"}
}

// NotMutation is the argument mutation of Of for a request, or a step of one, that has changed nothing.
const NotMutation = false

// Of translates an error of the node into an *Error. It returns an error that it doesn't know unchanged.
//
// mutation says whether the request changes the state. A mutation that may have been applied must be answered with 504
// or 500, and never with 503, which promises that nothing was changed (P10).
func Of(err error, mutation bool) error {
	var quota *cluster.QuotaError
	var queue *cluster.QueueFullError
	var compacted *feed.CompactedError            // a watch asks for events that the node no longer keeps
	var notUnderstood *cluster.NotUnderstoodError // a member is too old to support the command
	// unknown is true if the request was interrupted, so that this node doesn't know what became of it.
	unknown := errors.Is(err, cluster.ErrOutcomeUnknown) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	switch {
	case unknown && mutation:
		// The detail gives no advice about the idempotency key, because the user of a client library could not follow
		// it.
		return New(wire.CodeOutcomeUnknown, "the change may have been applied")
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
	// The remaining errors map to a code and a detail. The detail is "" where the code says everything.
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
		{cluster.ErrUnproven, wire.CodeUnproven, text}, // a member does not answer at its new addresses
	} {
		if errors.Is(err, known.err) {
			return New(known.code, known.detail)
		}
	}
	return err
}
