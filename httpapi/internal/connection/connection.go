// Package connection limits how many connections an HTTP server keeps open (Pool), and lets a handler find the
// connection of its request through the request's context.
package connection

import (
	"context"
	"net"
	"time"

	"fencepost/internal/hangup"
)

// contextKey is the context key for a connection's state.
type contextKey struct{}

// state is what the requests of one connection share.
type state struct {
	conn   net.Conn
	opened time.Time
	shared Shared // zero unless several requests use the connection at the same time
}

// Shared is what one request needs of a connection that it shares with others.
type Shared struct {
	Placed  func() // implements the function Placed
	CatchUp func() // returns when the messages that have arrived have taken effect; one may cancel the request
}

// With returns a context that carries the connection. Use it as the ConnContext of an http.Server.
func With(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, contextKey{}, &state{conn: c, opened: time.Now()})
}

// WithShared is like With, for a request on a shared connection. The request doesn't get the connection itself, so it
// can't close it.
func WithShared(ctx context.Context, s Shared) context.Context {
	return context.WithValue(ctx, contextKey{}, &state{shared: s})
}

// IsShared reports whether other requests use a request's connection at the same time.
func IsShared(ctx context.Context) bool { return stateOf(ctx).shared.Placed != nil }

// Placed says that later requests can no longer overtake this one, or that it no longer matters. On a connection that
// keeps its requests in order, the next one may then begin. Placed may be called repeatedly.
func Placed(ctx context.Context) {
	if placed := stateOf(ctx).shared.Placed; placed != nil {
		placed()
	}
}

// stateOf returns the state that With has stored in ctx, or an empty state if there is none.
func stateOf(ctx context.Context) *state {
	if s, ok := ctx.Value(contextKey{}).(*state); ok {
		return s
	}
	return new(state)
}

// Opened returns when a request's connection was accepted.
func Opened(ctx context.Context) time.Time { return stateOf(ctx).opened }

// Of returns a request's connection, or nil if that is shared, and in tests that have none.
func Of(ctx context.Context) net.Conn { return stateOf(ctx).conn }

// TCP is like Of, but returns the connection underneath TLS and other wrappers.
func TCP(ctx context.Context) net.Conn { return Unwrap(Of(ctx)) }

// Unwrap returns the connection underneath c's wrappers.
func Unwrap(c net.Conn) net.Conn {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return Unwrap(wrapper.NetConn())
	}
	return c
}

// Gone reports whether the client of a request has disconnected.
// net/http takes milliseconds to cancel the context on a busy node, so Gone also asks the kernel (hangup.Closed).
func Gone(ctx context.Context) bool {
	if catchUp := stateOf(ctx).shared.CatchUp; catchUp != nil {
		catchUp()
	}
	return ctx.Err() != nil || hangup.Closed(TCP(ctx))
}
