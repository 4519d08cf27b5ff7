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
}

// With returns a context that carries the connection. Use it as the ConnContext of an http.Server.
func With(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, contextKey{}, &state{conn: c, opened: time.Now()})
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

// TCP is like Of, but returns the connection underneath TLS and other wrappers.
func TCP(ctx context.Context) net.Conn { return unwrap(Of(ctx)) }

func unwrap(c net.Conn) net.Conn {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return unwrap(wrapper.NetConn())
	}
	return c
}

// Gone reports whether the client of a request has disconnected.
// net/http takes milliseconds to cancel the context on a busy node, so Gone also asks the kernel (hangup.Closed).
func Gone(ctx context.Context) bool { return ctx.Err() != nil || hangup.Closed(TCP(ctx)) }
