package transport

import (
	"context"
	"errors"
)

// This file lets the client find, use and close the idle connections of a Pool, which has the connections to one
// endpoint. Requests that stay open for long, such as waits and watches, use a second pool inside it, p.Waiting.

// ErrNoIdleConnection is the error of a request that would have needed a new connection. It was not sent.
var ErrNoIdleConnection = errors.New("no idle connection")

// withoutDial is the context key for WithoutDial.
type withoutDial struct{}

// WithoutDial returns a context whose requests either use an idle connection, or fail with ErrNoIdleConnection. The
// flag is in the context because net/http passes nothing else from a request to its dial function. It has no effect if
// the application supplied its own transport.
func WithoutDial(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutDial{}, true)
}

// OwnsConnections reports whether the pool makes its own connections. It does not if the application supplied its own
// transport, whose connections the pool can't see.
func (p *Pool) OwnsConnections() bool { return p.config.Custom == nil }

// Connected reports whether the pool has an open connection, not counting those of p.Waiting.
func (p *Pool) Connected() bool { return p.usage.open.Load() > 0 }

// HasIdle reports whether the pool probably has an idle connection: it has more connections than requests in flight.
func (p *Pool) HasIdle() bool { return p.usage.open.Load() > p.usage.requests.Load() }

// DiscardIdle closes the idle connections of p and of p.Waiting. The client calls it when a NAT may have dropped them,
// or to free file descriptors.
func (p *Pool) DiscardIdle() {
	// Skip p if it has connections and all are busy. CloseIdleConnections would make net/http close them as soon as
	// they become idle, although their answers would then have just shown that they work.
	if p.HasIdle() || !p.Connected() {
		p.client.CloseIdleConnections()
	}
	p.Waiting.CloseIdle()
}
