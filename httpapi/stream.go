package httpapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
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

// streams is what all streams of operations share.
type streams struct {
	*multiplex.Server
	arrays   json.Options  // to decode requests that have arrays
	warnings *rate.Limiter // so that clients can't fill the log
}

// openStream turns a request's connection into a stream of operations, and serves it to its end.
func (h *Handler) openStream(x *exchange) error {
	switch {
	case !strings.EqualFold(x.r.Header.Get("Upgrade"), wire.StreamProtocol) || x.r.Method != http.MethodGet || !x.r.ProtoAtLeast(1, 1):
		return problem.Invalid("Upgrade", "must be "+wire.StreamProtocol+", in a GET; a proxy may have dropped it")
	case x.r.ContentLength != 0:
		return problem.Invalid("body", "must be empty")
	case x.caller.Node || x.forwarded():
		return x.caller.Deny("a stream is not forwarded")
	case !x.status.IsLeader:
		return problem.New(wire.CodeNoLeader, "only the leader serves streams")
	}
	stays := admission.Ticket{Control: h.admission, Client: x.ticket.Client}
	if err := stays.StayAsStream(h.limits.ClientOpen); err != nil {
		return err
	}
	defer stays.End()
	s := &operationStream{h: h, r: x.r, id: x.id, caller: x.caller, client: x.ticket.Client}
	socket, buffered, err := http.NewResponseController(&x.w).Hijack()
	if err != nil {
		return problem.Invalid("Upgrade", "needs HTTP/1.1")
	}
	x.ticket.Leave()
	x.w.code, x.w.began = http.StatusSwitchingProtocols, time.Now()
	header := x.w.Header()
	header["Connection"], header["Upgrade"] = []string{"Upgrade"}, []string{wire.StreamProtocol}
	header[wire.HeaderClock] = []string{strconv.FormatUint(x.status.ClockMS, 10)}
	// Write errors are ignored: the first read then fails, too.
	_ = socket.SetWriteDeadline(time.Now().Add(multiplex.WriteBound))
	_, _ = buffered.WriteString("HTTP/1.1 101 Switching Protocols\r\n")
	_ = header.Write(buffered)
	_, _ = buffered.WriteString("\r\n")
	_ = buffered.Flush()
	early, _ := buffered.Peek(buffered.Reader.Buffered())
	why := h.streams.Serve(socket, io.MultiReader(bytes.NewReader(early), socket), wire.MaxStreamLine, s)
	level := hclog.Debug
	if errors.Is(why, multiplex.ErrPanic) {
		level = hclog.Error
	} else if errors.Is(why, multiplex.ErrNotReading) && h.streams.warnings.Allow() { // the peer can't be told, so the log is
		level = hclog.Warn
	}
	h.log.Log(level, "a stream has ended", "request_id", x.id, "client", s.client, "why", why)
	return nil
}

// operationStream is the multiplex.Protocol of one stream.
type operationStream struct {
	h      *Handler
	r      *http.Request // that has opened it
	id     string
	client string
	caller service.Caller
	pause  admission.ReadPause
}

// Ready waits for the refusals of this stream that are held up.
func (s *operationStream) Ready(ctx context.Context) { s.pause.Wait(ctx) }

// Accept ends the stream if the line is malformed, the caller's credentials have been revoked, or
// this node no longer leads.
func (s *operationStream) Accept(line []byte) (multiplex.Operation, error) {
	o := &streamedOperation{stream: s, caller: s.caller, received: time.Now()}
	if err := document.DecodeLine(line, &o.StreamRequest); err != nil {
		return nil, err
	}
	if err := s.h.auth.handshake(s.r).Check(); err != nil {
		return nil, err
	}
	if source := s.h.auth.access; source != nil && (source.Policy() != s.caller.Policy || access.Expired(s.caller.Token.Expires)) {
		now := s.caller
		if now.Principal = ""; s.h.auth.identify(s.r, &now) != nil || now.Principal != s.caller.Principal {
			return nil, problem.New(wire.CodeUnauthenticated, "the credentials of this stream are no longer valid")
		}
		s.caller = now // its token may expire at another time
	}
	status := s.h.node.Status()
	if !status.IsLeader {
		return nil, problem.New(wire.CodeNoLeader, "only the leader serves streams")
	}
	o.index = status.Index
	return o.answer, nil
}

func (s *operationStream) Farewell(ctx context.Context, why error) []byte {
	switch {
	case errors.Is(why, multiplex.ErrLineTooLong):
		why = problem.TooLarge("line", problem.UnknownSize, wire.MaxStreamLine)
	case errors.Is(why, multiplex.ErrIdle):
		why = problem.Invalid("line", "did not arrive within "+multiplex.IdleBound.String())
	case errors.Is(why, multiplex.ErrClosed):
		why = cluster.ErrShuttingDown
	}
	p := s.h.problemOf(why, false, false, s.id, wire.StreamPath)
	if needsPacing(p) {
		ticket := admission.Ticket{Control: s.h.admission, Client: s.client}
		ticket.PaceRefusal(ctx, nil)
	}
	return s.appendAnswer(nil, 0, s.h.node.Status().Index, `,"problem":`, p)
}

// appendAnswer writes a wire.StreamAnswer.
func (s *operationStream) appendAnswer(b []byte, id, index uint64, field string, value any) []byte {
	b = strconv.AppendUint(append(b, `{"id":`...), id, 10)
	b = strconv.AppendUint(append(b, `,"index":`...), index, 10)
	return append(s.h.encoder.Append(append(b, field...), value), "}\n"...)
}
