package transport

import (
	"context"
	"errors"
)

// ErrNoIdleConnection is the error of a request that would have needed a new connection. It was not sent.
var ErrNoIdleConnection = errors.New("no idle connection")

type withoutDial struct{}

// WithoutDial returns a context whose requests use an idle connection, or fail with ErrNoIdleConnection.
// net/http passes nothing else from a request to its dial. The application's transport ignores it.
func WithoutDial(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutDial{}, true)
}

// OwnsConnections is false for the application's transport, whose connections the pool can't see.
func (p *Pool) OwnsConnections() bool { return p.config.Custom == nil }

// Connected reports whether a connection is open, apart from those of Waiting.
func (p *Pool) Connected() bool { return p.usage.open.Load() > 0 }

// HasIdle reports whether a request would probably find an open connection.
func (p *Pool) HasIdle() bool { return p.usage.open.Load() > p.usage.requests.Load() }

// DiscardIdle is CloseIdle, but does nothing if all connections are busy. Go's transport would close those,
// too, as soon as their answers have shown that they work.
func (p *Pool) DiscardIdle() {
	if p.HasIdle() || !p.Connected() {
		p.client.CloseIdleConnections()
	}
	p.Waiting.CloseIdle()
}
