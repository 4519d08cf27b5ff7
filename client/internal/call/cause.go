package call

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/client/internal/transport"
	"fencepost/internal/causes"
)

// This file describes failed attempts for package causes, which chooses what a call's error says. Nothing here affects
// a call's outcome or its retries.

// noteFailure records the result of a failed attempt in loop.Causes. The attempt began at node, at the time began.
func (c *Caller) noteFailure(ctx context.Context, loop *retry.Loop, node *endpoints.Endpoint, began time.Time, r retry.Result) {
	f := c.describe(node, began, r.Err)
	if r.Node != "" {
		f.Node = r.Node
	}
	if ctx.Err() != nil && !errors.As(r.Err, new(*Refusal)) {
		f.Kind = causes.Interrupted
	}
	timedOut := errors.Is(r.Err, context.DeadlineExceeded) || errors.Is(ctx.Err(), context.DeadlineExceeded)
	f.Slow = timedOut && (r.Sent || r.Connected)

	// A node says nothing while it keeps a waiter in the queue. But it would have refused the wait within an attempt's
	// timeout, and probes would have found it hung within half of PollTime.
	took := time.Since(began)
	wasQueued := loop.Limits.Wait > 0 && (took > PollTime/2 || f.Kind == causes.Interrupted && took > c.Config.AttemptTimeout)
	if r.Worked || wasQueued || r.Next == retry.AtOnce {
		loop.Causes.Clear()
	}
	if r.Next != retry.AtOnce { // such an attempt has ended as planned
		loop.Causes.Add(f)
	}
}

// describe returns the Failure of an attempt at node that has ended with err.
func (c *Caller) describe(node *endpoints.Endpoint, began time.Time, err error) causes.Failure {
	unreached := c.Nodes.Unreached(time.Now().Add(-causes.MaxAge))
	return causes.Failure{Node: c.Nodes.Name(node), Began: began, Kind: kindOf(err), Err: err, Unreached: unreached}
}

func kindOf(err error) causes.Kind {
	refusal, refused := errors.AsType[*Refusal](err)
	network, fromNetwork := errors.AsType[*net.OpError](err)
	switch {
	case refused && refusal.Code != "": // a proxy's answer has no code
		return causes.Answer
	case transport.OutOfDescriptors(err):
		return causes.Symptom
	case fromNetwork && network.Op == "dial", errors.As(err, new(*net.DNSError)):
		return causes.NoConnection
	}
	for _, silence := range []error{context.DeadlineExceeded, errNodeHangs, io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE} {
		if errors.Is(err, silence) {
			return causes.NoAnswer
		}
	}
	return causes.Symptom
}
