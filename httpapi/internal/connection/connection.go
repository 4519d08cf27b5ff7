// Package connection limits how many connections a server keeps, and tells a request about its own.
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

// With is for the ConnContext of an http.Server.
func With(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, contextKey{}, &state{conn: c, opened: time.Now()})
}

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

// TCP is the same, but below TLS and other wrappers.
func TCP(ctx context.Context) net.Conn { return unwrap(Of(ctx)) }

func unwrap(c net.Conn) net.Conn {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return unwrap(wrapper.NetConn())
	}
	return c
}

// Gone reports whether the client of a request has disconnected.
func Gone(ctx context.Context) bool { return ctx.Err() != nil || hangup.Closed(TCP(ctx)) }
