package cluster

import "context"

// Up to 0.5.0, the options of a request travelled in its context. They still do on the way
// through a type that wraps a Node, since httpapi.Node has no methods that take them.

type (
	goneKey        struct{}
	queuedKey      struct{}
	forwardedKey   struct{}
	withdrawingKey struct{}
)

// WithDisconnectCheck makes a context that adds gone to [AcquireOptions.Disconnected]. Earlier checks stay.
//
// Deprecated: Use [Node.AcquireWith].
func WithDisconnectCheck(ctx context.Context, gone func() bool) context.Context {
	return context.WithValue(ctx, goneKey{}, orContextGone(ctx, gone))
}

// WhenQueued makes a context with a default for [AcquireOptions.Queued] and [RenewOptions.Queued].
//
// Deprecated: Use [Node.AcquireWith] or [Node.RenewWith].
func WhenQueued(ctx context.Context, queued func()) context.Context {
	return context.WithValue(ctx, queuedKey{}, queued)
}

// Queued calls the function that WhenQueued was given, if any. Other implementations of
// httpapi.Node call it when a request begins to wait.
func Queued(ctx context.Context) {
	if queued := orContextQueued(ctx, nil); queued != nil {
		queued()
	}
}

// Forwarded makes a context that sets [AcquireOptions.Forwarded].
//
// Deprecated: Use [Node.AcquireWith].
func Forwarded(ctx context.Context) context.Context {
	return context.WithValue(ctx, forwardedKey{}, true)
}

// Withdrawing makes a context that turns Cancel into Withdraw.
//
// Deprecated: Use [Node.Withdraw].
func Withdrawing(ctx context.Context) context.Context {
	return context.WithValue(ctx, withdrawingKey{}, true)
}

func isWithdrawing(ctx context.Context) bool { return ctx.Value(withdrawingKey{}) != nil }

func (o AcquireOptions) withContextOptions(ctx context.Context) AcquireOptions {
	o.Queued = orContextQueued(ctx, o.Queued)
	o.Disconnected = orContextGone(ctx, o.Disconnected)
	o.Forwarded = o.Forwarded || ctx.Value(forwardedKey{}) != nil
	return o
}

// orContextQueued returns queued, or else the context's function, or nil.
func orContextQueued(ctx context.Context, queued func()) func() {
	if queued == nil {
		queued, _ = ctx.Value(queuedKey{}).(func())
	}
	return queued
}

// orContextGone combines gone with the context's check. It returns nil if there is neither.
func orContextGone(ctx context.Context, gone func() bool) func() bool {
	earlier, _ := ctx.Value(goneKey{}).(func() bool)
	switch {
	case earlier == nil:
		return gone
	case gone == nil:
		return earlier
	}
	return func() bool { return gone() || earlier() }
}
