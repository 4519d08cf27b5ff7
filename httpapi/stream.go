package httpapi

import (
	"bufio"
	"context"
	"encoding/json/v2"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"

	"fencepost/cluster"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/multiplex"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// This file serves streams: connections that a client has upgraded from HTTP, to send many operations as lines of
// JSON (docs/reference/stream.md). Package multiplex reads and writes the lines, and streamop.go runs each operation.

// streams holds what all streams of a node share.
type streams struct {
	*multiplex.Server
	arrayLimits json.Options  // decoding options that limit the length of arrays
	warnings    *rate.Limiter // limits log warnings, so that clients can't fill the log
}

// openStream upgrades the request's connection to a stream, and serves the stream until it is closed.
func (h *Handler) openStream(x *exchange) error {
	if err := checkUpgrade(x.r, wire.StreamProtocol); err != nil {
		return err
	}
	switch {
	case x.caller.Node || x.forwarded():
		return x.caller.Deny("a stream is not forwarded")
	case !x.status.IsLeader:
		return problem.New(wire.CodeNoLeader, "only the leader serves streams")
	}
	// The stream counts against the client's limit of open streams. That takes a second admission ticket, in addition
	// to that of the request.
	streamTicket := admission.Ticket{Control: h.admission, Client: x.ticket.Client}
	if err := streamTicket.CountStream(h.limits.ClientOpen); err != nil {
		return err
	}
	defer streamTicket.End()
	s := &operationStream{h: h, r: x.r, id: x.id, caller: x.caller, client: x.ticket.Client}
	// The client needs the cluster clock to generate idempotency keys that expire.
	x.w.Header()[wire.HeaderClock] = []string{strconv.FormatUint(x.status.ClockMS, 10)}
	socket, input, err := x.upgrade(wire.StreamProtocol)
	if err != nil {
		return err
	}
	// Serve blocks until the stream is closed, and returns the reason.
	why := h.streams.Serve(socket, input, wire.MaxStreamLine, s)
	level := hclog.Debug
	if errors.Is(why, multiplex.ErrPanic) {
		level = hclog.Error
	} else if errors.Is(why, multiplex.ErrNotReading) && h.streams.warnings.Allow() {
		// A client that doesn't read can't be told why its stream was closed, so warn in the log.
		level = hclog.Warn
	}
	h.log.Log(level, "a stream has ended", "request_id", x.id, "client", s.client, "why", why)
	return nil
}

// operationStream is the server's side of one stream. Package multiplex calls its Ready and then its Accept for each
// line that it has read, and Farewell before it closes the connection.
type operationStream struct {
	h      *Handler
	r      *http.Request // the request that opened the stream
	id     string        // that request's id, for logs
	client string        // whom the limits apply to: the principal, or else the client's address
	caller service.Caller
	pause  admission.ReadPause // stops reading while refusals on this stream are being delayed
}

// Read returns the next line.
func (s *operationStream) Read(r *bufio.Reader) ([]byte, error) { return r.ReadSlice('\n') }

// Ready blocks while a refusal on this stream is being delayed, so that no further line is accepted. A node delays
// the refusals of a client that gets very many, so that the client can't keep it busy.
func (s *operationStream) Ready(ctx context.Context) { s.pause.Wait(ctx) }

// Accept decodes a line, and returns the function that runs its operation. It returns an error, which closes the
// stream, if the line is malformed, the caller's credentials are no longer valid, or this node is no longer the
// leader.
func (s *operationStream) Accept(_ context.Context, line []byte) (multiplex.Operation, error) {
	o := &streamedOperation{stream: s, caller: s.caller, received: time.Now()}
	if err := document.DecodeLine(line, &o.StreamRequest); err != nil {
		return nil, err
	}
	// The client's certificate, if it has one, must still be valid.
	if err := s.h.auth.handshake(s.r).Check(); err != nil {
		return nil, err
	}
	// source is the permissions file, or nil if there is none. If it has been reloaded, or the auth token has expired,
	// authenticate the request that opened the stream again. That must succeed, and yield the same principal.
	if source := s.h.auth.access; source != nil && (source.Policy() != s.caller.Policy || access.Expired(s.caller.Token.Expires)) {
		rechecked := s.caller
		rechecked.Principal = ""
		err := s.h.auth.identify(s.r, &rechecked)
		if err != nil || rechecked.Principal != s.caller.Principal {
			return nil, problem.New(wire.CodeUnauthenticated, "the credentials of this stream are no longer valid")
		}
		s.caller = rechecked // the new permissions may give the auth token another expiry
	}
	status := s.h.node.Status()
	if !status.IsLeader {
		return nil, problem.New(wire.CodeNoLeader, "only the leader serves streams")
	}
	o.index = status.Index // the index for the answer, unless the operation reports its own
	return o.answer, nil
}

// Farewell returns the last line of the stream: an answer with id 0, whose problem says why the stream is closed.
func (s *operationStream) Farewell(ctx context.Context, why error) []byte {
	switch {
	case errors.Is(why, multiplex.ErrLineTooLong):
		why = problem.TooLarge("line", problem.UnknownSize, wire.MaxStreamLine)
	case errors.Is(why, multiplex.ErrIdle):
		why = problem.Invalid("line", "did not arrive within "+multiplex.IdleBound.String())
	case errors.Is(why, multiplex.ErrClosed):
		why = cluster.ErrShuttingDown
	}
	p := s.h.problemOf(why, problem.NotMutation, notRemoved, s.id, wire.StreamPath)
	// If a client could provoke this refusal in a fast loop, and is getting very many, delay it.
	if needsPacing(p) {
		ticket := admission.Ticket{Control: s.h.admission, Client: s.client}
		ticket.PaceRefusal(ctx)
	}
	return s.appendAnswer(nil, 0, s.h.node.Status().Index, `,"problem":`, p)
}

// appendAnswer appends a line with a wire.StreamAnswer to b. field is the JSON text that precedes value: either
// `,"result":` or `,"problem":`.
func (s *operationStream) appendAnswer(b []byte, id, index uint64, field string, value any) []byte {
	b = strconv.AppendUint(append(b, `{"id":`...), id, 10)
	b = strconv.AppendUint(append(b, `,"index":`...), index, 10)
	return append(s.h.encoder.Append(append(b, field...), value), "}\n"...)
}
