// Package connection limits how many connections a server keeps, and tells a request about its own.
package connection

import (
	"context"
	"net"
)

type key struct{}

// With is for the ConnContext of an http.Server.
func With(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, key{}, c) }

// Of is a request's connection; nil in tests that have none.
func Of(ctx context.Context) net.Conn {
	c, _ := ctx.Value(key{}).(net.Conn)
	return c
}

// TCP is the same, but below TLS.
func TCP(ctx context.Context) net.Conn {
	if secure, ok := Of(ctx).(interface{ NetConn() net.Conn }); ok {
		return secure.NetConn()
	}
	return Of(ctx)
}

// Gone reports whether the client of a request has disconnected.
func Gone(ctx context.Context) bool { return ctx.Err() != nil || hungUp(TCP(ctx)) }
