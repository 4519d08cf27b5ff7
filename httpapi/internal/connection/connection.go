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
	placed func() // see Placed; nil unless the connection is shared
}

// With returns a context that carries the connection. Use it as the ConnContext of an http.Server.
func With(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, contextKey{}, &state{conn: c, opened: time.Now()})
}

// WithShared is like With, for one of the requests that use a connection at the same time. Placed calls placed.
func WithShared(ctx context.Context, c net.Conn, placed func()) context.Context {
	return context.WithValue(ctx, contextKey{}, &state{conn: c, placed: placed})
}

// IsShared reports whether other requests use a request's connection at the same time.
func IsShared(ctx context.Context) bool { return stateOf(ctx).placed != nil }

// Placed says that later requests can no longer overtake this one, or that it no longer matters. On a connection that
// keeps its requests in order, the next one may then begin. Placed may be called repeatedly.
func Placed(ctx context.Context) {
	if placed := stateOf(ctx).placed; placed != nil {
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

// Of returns a request's connection, or nil in tests that have none.
func Of(ctx context.Context) net.Conn { return stateOf(ctx).conn }

// Own returns the connection that may be closed to abort a request: the one underneath TLS and other wrappers. It
// returns nil if the connection is shared.
func Own(ctx context.Context) net.Conn {
	if IsShared(ctx) {
		return nil
	}
	return unwrap(Of(ctx))
}

func unwrap(c net.Conn) net.Conn {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return unwrap(wrapper.NetConn())
	}
	return c
}

// Gone reports whether the client of a request has disconnected.
// net/http takes milliseconds to cancel the context on a busy node, so Gone also asks the kernel (hangup.Closed).
func Gone(ctx context.Context) bool { return ctx.Err() != nil || hangup.Closed(unwrap(Of(ctx))) }
