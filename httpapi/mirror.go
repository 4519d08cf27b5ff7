package httpapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"fencepost/cluster/feed"
	"fencepost/cluster/mirror"
	"fencepost/fsm"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// This file serves mirrors. Package mirror works out their steps, each of which has one or more pieces.
// mirrorevents.go writes each piece as a server-sent event.

const (
	// mirrorHeartbeat is how often a mirror without changes sends its index. Clients leave a node that has been silent
	// for seven seconds, so that they have a change from another node within ten.
	mirrorHeartbeat = 3 * time.Second
	// mirrorHeaderDelay is how long the answer's header may wait until the size of the prefix is known. Until the
	// header is sent, a prefix that is too large can be refused with an HTTP status.
	mirrorHeaderDelay = 500 * time.Millisecond
)

// mirror sends what this node has applied under a prefix, and then what changes there (P17). As with a watch, only a
// node that is cut off from the leader forwards the request.
func (ws watches) mirror(x *exchange) error {
	kinds := cmp.Or(x.query.watch.kinds, feed.Values|feed.Holders)
	if kinds&feed.Refusals != 0 {
		return problem.Invalid("kind", `must be "lease" or "kv"`)
	}
	if err := x.admitLongLived(); err != nil {
		return err
	}
	request := x.forwarding()
	request.Begin = func() io.Writer { beginWatch(x); return forwardedWatch{x, forwardedMirrorCheck(x)} }
	if handled, err := ws.forwarder.ForwardIfCutOff(&x.w, request); handled {
		return err
	}
	if err := ws.forwarder.CatchUp(request); err != nil {
		return err
	}
	m, err := ws.node.Mirror(mirror.Options{
		Prefix: x.query.prefix, Keys: kinds&feed.Values != 0, Leases: kinds&feed.Holders != 0,
		Limit: fsm.Size{Items: x.limits.MirrorItems, Bytes: x.limits.MirrorBytes},
	})
	if err != nil {
		return err
	}
	defer m.Close()
	x.setIndex(request.Status.Index)
	if x.r.Method == http.MethodHead {
		beginWatch(x)
		return nil
	}
	s := &mirrorStream{x: x, mirror: m, events: mirrorEvents{x: x, lastWrite: time.Now()}}
	err = s.run(x.r.Context())
	x.ticket.Control.Watches.Pass() // thousands of mirrors can end at once
	refusal := tooLargeToMirror(err)
	switch {
	case errors.Is(err, errWatchRevoked) && !s.begun:
		return cmp.Or(x.caller.Recheck(), mirroring(&x.caller, x.query.prefix), problem.New(wire.CodeNotReady, "the permissions have changed: try again"))
	case !s.begun && refusal != nil:
		return refusal
	case !s.begun:
		return err
	case refusal != nil:
		err = errors.Join(err, s.events.sendRefusal(refusal))
	}
	ws.log.Debug("a mirror has ended", "request_id", x.id, "error", err)
	return nil
}

// forwardedMirrorCheck returns the check of a caller whose mirror another node serves.
func forwardedMirrorCheck(x *exchange) func(prefix string) bool {
	hiddenAtFirst := x.caller.HiddenState(x.query.prefix)
	return func(prefix string) bool {
		return x.caller.StillMirrors(prefix) && x.caller.HiddenState(prefix) == hiddenAtFirst
	}
}

// tooLargeToMirror returns the refusal for a *mirror.TooLargeError, and nil for any other error.
func tooLargeToMirror(err error) *problem.Error {
	large, ok := errors.AsType[*mirror.TooLargeError](err)
	if !ok {
		return nil
	}
	return &problem.Error{
		Code: wire.CodeTooLarge, Field: "prefix", LimitBytes: uint64(large.Limit.Bytes),
		Detail: "the prefix " + large.Error() + ". Mirror a longer prefix, or only its keys or its leases",
	}
}

// A mirrorStream sends one mirror to its client.
type mirrorStream struct {
	x           *exchange
	mirror      *mirror.Mirror
	events      mirrorEvents
	begun       bool   // the answer's header has been written
	unfinished  bool   // the client has a part of the current step
	hiddenState string // the name of the Terraform state whose keys are left out; "" if there is none
}

// run sends steps until the client disconnects, reads too slowly or loses a permission, or the node ends the mirror.
func (s *mirrorStream) run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := s.checkPermissions(); err != nil {
			return err
		}
		piece, err := s.mirror.Next()
		if err != nil {
			return err
		}
		if err := s.send(&piece); err != nil {
			return err
		}
		if !piece.Last {
			s.x.ticket.Control.Mirrors.Yield()
			continue
		}
		if err := s.mirror.Wait(ctx, mirrorHeartbeat-time.Since(s.events.lastWrite)); err != nil {
			return err
		}
		// The feed staggers the mirrors that it wakes, but not those that wake for their heartbeat.
		if s.heartbeatDue() {
			s.x.ticket.Control.Watches.Pass()
		}
	}
	return context.Cause(ctx)
}

// checkPermissions fails if the caller may no longer mirror the prefix. It also adapts the mirror if the caller has lost
// or gained the permissions for a Terraform state.
func (s *mirrorStream) checkPermissions() error {
	if !s.x.caller.StillMirrors(s.x.query.prefix) {
		return errWatchRevoked
	}
	if name := s.x.caller.HiddenState(s.x.query.prefix); name != s.hiddenState {
		s.hiddenState = name
		s.mirror.Hide(func(key string) bool { return key != name && service.PermissionName(key) == name })
	}
	return nil
}

// send sends a piece if the client needs it. Otherwise it sends a heartbeat if one is due.
func (s *mirrorStream) send(piece *mirror.Piece) error {
	needed := !piece.Empty() || piece.Last && s.unfinished
	if !s.begun {
		if !needed && time.Since(s.events.lastWrite) < mirrorHeaderDelay {
			return nil
		}
		beginWatch(s.x)
		s.begun = true
		s.events.buf = append(s.events.buf, watchRetryLine...)
		if !needed {
			return s.events.sendComment()
		}
	}
	switch {
	case needed:
		s.unfinished = !piece.Last
		return s.events.sendPiece(piece)
	case !s.heartbeatDue():
		return nil
	case piece.Last:
		return s.events.sendPosition(piece.Index)
	}
	return s.events.sendComment()
}

func (s *mirrorStream) heartbeatDue() bool { return time.Since(s.events.lastWrite) >= mirrorHeartbeat }
