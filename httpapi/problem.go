package httpapi

import (
	"context"
	"errors"
	"io"
	"net/http"

	"fencepost/cluster"
	"fencepost/cluster/feed"
	"fencepost/httpapi/wire"
)

// retryAfterSeconds is what 503 and 429 suggest: about an election.
const retryAfterSeconds = "1"

// problem answers with a problem; title and status are those of its code.
func (x *exchange) problem(p *wire.Problem) {
	p.Status, p.Title = p.Code.HTTP()
	if p.Code == wire.CodeNoLeader && x.status.Removed {
		p.Detail = "this node was removed from its cluster; the others may have a leader"
	}
	h := x.w.Header()
	switch p.Status {
	case http.StatusServiceUnavailable, http.StatusTooManyRequests:
		x.pause()
		h["Retry-After"] = []string{retryAfterSeconds}
	case http.StatusGatewayTimeout:
		x.h.metrics.unknown.Inc()
		if x.key != "" {
			h[wire.HeaderIdempotencyKey] = []string{x.key}
		}
	}
	x.answer(p.Status, wire.ContentTypeProblem, append(x.h.encoder.document(make([]byte, 0, 512), p), '\n'))
}

// refuse answers with a code and a word about it.
func (x *exchange) refuse(code wire.Code, detail string) bool {
	x.problem(&wire.Problem{Code: code, Detail: detail})
	return false
}

// invalid answers 400 and names the field.
func (x *exchange) invalid(field, detail string) bool {
	x.problem(&wire.Problem{Code: wire.CodeInvalidRequest, Field: field, Detail: field + " " + detail})
	return false
}

// maxDrain is how much of a body that is too large is still read, so that a
// client which writes it all before it listens hears the answer.
const maxDrain = 2 << 20

// tooLarge answers 413.
func (x *exchange) tooLarge(field string, limit int) bool {
	if x.r.Body != nil && x.r.Header.Get("Expect") == "" {
		_, _ = io.CopyN(io.Discard, x.r.Body, maxDrain) // the rest is net/http's affair
	}
	x.problem(&wire.Problem{Code: wire.CodeTooLarge, Field: field, LimitBytes: uint64(limit), Detail: field + " is larger than allowed"})
	return false
}

// valid answers 400 if a field of the request is not valid.
func (x *exchange) valid(e *invalidField) bool {
	return e == nil || x.invalid(e.field, e.detail)
}

// failed answers an error of the node. For a mutation every error that does not
// say that surely nothing was applied is 504 or 500, never 503 (P10).
func (x *exchange) failed(err error, mutation bool) {
	var quota *cluster.QuotaError
	var queue *cluster.QueueFullError
	var compacted *feed.CompactedError
	var older *cluster.NotUnderstoodError
	unknown := errors.Is(err, cluster.ErrOutcomeUnknown) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	switch {
	case unknown && mutation:
		x.refuse(wire.CodeOutcomeUnknown, "repeat it with the same Idempotency-Key to learn what became of it")
	case unknown:
		x.refuse(wire.CodeOverloaded, "the read did not end in time")
	case errors.Is(err, cluster.ErrNoLeader):
		x.refuse(wire.CodeNoLeader, "")
	case errors.Is(err, cluster.ErrShuttingDown):
		x.refuse(wire.CodeShuttingDown, "")
	case errors.Is(err, cluster.ErrOverloaded):
		x.refuse(wire.CodeOverloaded, "")
	case errors.Is(err, cluster.ErrCatchingUp):
		x.refuse(wire.CodeNotReady, err.Error()+": try again, or ask another node")
	case errors.As(err, &older):
		x.refuse(wire.CodeNotReady, older.Error())
	case errors.As(err, &quota):
		x.refuse(wire.CodeQuotaReached, err.Error())
	case errors.As(err, &queue):
		x.refuse(wire.CodeQueueFull, queue.Error())
	case errors.As(err, &compacted):
		x.problem(&wire.Problem{Code: wire.CodeCompacted, Oldest: compacted.Oldest, Detail: compactedDetail(compacted.Oldest)})
	case errors.Is(err, feed.ErrTooManyWatchers):
		x.refuse(wire.CodeTooManyRequests, "this node serves as many watches as it may: close watches, use another node, or raise --max-watchers")
	case errors.Is(err, cluster.ErrTooManyBackups):
		x.refuse(wire.CodeTooManyRequests, err.Error()+"; another node may have room")
	case errors.Is(err, cluster.ErrNameInUse):
		x.refuse(wire.CodeNameInUse, "")
	case x.membersFailed(err):
	default:
		x.h.log.Error("request failed", "request_id", x.id, "route", x.route.template, "error", err)
		x.refuse(wire.CodeInternal, "the log has more under request id "+x.id)
	}
}
