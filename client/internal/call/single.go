package call

import (
	"context"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/internal/causes"
)

// A Single is one plain attempt at a node, without an idempotency key. Its caller does the retries. The client uses it
// for lease renewals, which have their own retry loop.
type Single struct {
	caller  *Caller
	attempt attempt
}

// NewSingle returns an attempt at node that is closed after timeout. overdueAfter is the earlier time after which the
// caller may start another attempt concurrently. Pass the same unanswered for all attempts of one call.
func (c *Caller) NewSingle(node *endpoints.Endpoint, overdueAfter, timeout time.Duration, unanswered *Unanswered) *Single {
	return &Single{caller: c, attempt: attempt{node: node, overdueAfter: overdueAfter, timeout: timeout, unanswered: unanswered, began: time.Now()}}
}

// Node returns the endpoint to which the attempt is sent.
func (s *Single) Node() *endpoints.Endpoint { return s.attempt.node }

// Do makes the attempt, and decodes the answer into document. Call it once.
func (s *Single) Do(ctx context.Context, req *Request, document any) (Answer, error) {
	req.document = document // tells sendPlain the type into which to decode the answer
	s.attempt.req = req
	s.attempt.body = req.Body
	r := s.caller.sendPlain(ctx, &s.attempt)
	if r.Err != nil {
		return Answer{}, r.Err
	}
	r.answer.copyTo(document) // sendPlain has decoded into a new value
	return r.answer, nil
}

// Describe returns the attempt's Failure, for the error of Do or an OverdueError.
func (s *Single) Describe(err error) causes.Failure {
	return s.caller.describe(s.attempt.node, s.attempt.began, err)
}

// MarkOverdue is for an attempt that is still unanswered after overdueAfter. It marks the node as unresponsive, so that
// later attempts go to another node. It does not interrupt Do.
func (s *Single) MarkOverdue() { s.caller.markSilent(&s.attempt) }
