package call

import (
	"context"
	"time"

	"fencepost/client/internal/endpoints"
)

// A Single is one plain attempt at a node, without an idempotency key. Its caller does the retries.
type Single struct {
	caller  *Caller
	attempt attempt
}

// NewSingle returns an attempt that ends after timeout. The caller may start another one after overdueAfter.
func (c *Caller) NewSingle(node *endpoints.Endpoint, overdueAfter, timeout time.Duration) *Single {
	return &Single{caller: c, attempt: attempt{node: node, overdueAfter: overdueAfter, timeout: timeout}}
}

// Node returns where the attempt goes.
func (s *Single) Node() *endpoints.Endpoint { return s.attempt.node }

// Do makes the attempt, and decodes the answer into document. Call it once.
func (s *Single) Do(ctx context.Context, req *Request, document any) (Answer, error) {
	req.document = document
	s.attempt.req = req
	s.attempt.body = req.Body
	r := s.caller.sendPlain(ctx, &s.attempt)
	if r.Err != nil {
		return Answer{}, r.Err
	}
	r.answer.copyTo(document)
	return r.answer, nil
}

// MarkOverdue moves on from the node, while Do goes on.
func (s *Single) MarkOverdue() { s.caller.markSilent(&s.attempt) }
