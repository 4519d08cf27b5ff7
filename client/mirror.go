package client

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/events"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// maxMirrorSilence is how long a mirror's connection may deliver nothing before it counts as dead. Even without
// changes, a node sends a heartbeat every 3 seconds.
const maxMirrorSilence = 7 * time.Second

// A MirrorOption narrows what [Client.Mirror] copies. If you pass several, the last one counts.
type MirrorOption func(*mirrorOptions)

type mirrorOptions struct {
	kind string // "" means both keys and leases
}

// OnlyKeys leaves the leases out of a mirror.
func OnlyKeys() MirrorOption { return func(o *mirrorOptions) { o.kind = WatchKV } }

// OnlyLeases leaves the keys out of a mirror.
func OnlyLeases() MirrorOption { return func(o *mirrorOptions) { o.kind = WatchLease } }

// Mirror keeps a live copy of the keys and leases whose names begin with prefix. It yields a view once it has all of
// them, and another after each change. If your loop is slow, it skips to the newest view. You may leave the loop at
// any time.
//
//	for view, err := range c.Mirror(ctx, "db/") {
//		if err != nil {
//			return err
//		}
//		fmt.Printf("%s:%s\n", view.Keys["db/host"].Value, view.Keys["db/port"].Value)
//	}
//
// Every view is a state that the cluster really had, and is not older than the view before, unless the cluster was
// replaced by a new one.
//
// Mirror outlasts every outage, also before the first view, unless the client was made [WithoutRetry]. When its
// connection breaks, or is silent for 7 seconds, it yields the last view with Current false, and tries other nodes.
//
// An error is the last thing that it yields:
//
//   - An *[Error], if no retry can help: a permission is missing, or the prefix is too large. It matches
//     [ErrNotFound] if all nodes are too old for mirrors.
//   - An *[OutcomeError] that matches ctx.Err(), when ctx ends.
//   - [ErrClosed], when the client is closed.
func (c *Client) Mirror(ctx context.Context, prefix string, opts ...MirrorOption) iter.Seq2[*View, error] {
	var options mirrorOptions
	for _, option := range opts {
		option(&options)
	}
	query := url.Values{"prefix": {prefix}}
	if options.kind != "" {
		query.Set("kind", options.kind)
	}
	path := call.WithQuery("/v1/mirror", query)
	return func(yield func(*View, error) bool) {
		m := &mirror{caller: c.caller, path: path, copy: newMirrorCopy()}
		if err := m.yieldViews(ctx, yield); err != nil {
			yield(nil, callError("mirror "+prefix, err))
		}
	}
}

// A mirror keeps a copy up to date, over as many connections as it takes.
type mirror struct {
	caller *call.Caller
	path   string
	copy   *mirrorCopy

	loop       retry.Loop
	multiplier retry.TimeoutMultiplier // lengthens the timeout for opening a connection after a slow answer
	begun      bool                    // a node has accepted the mirror at least once
}

// yieldViews runs the mirror in the background, and yields its views. It returns why the mirror has ended, or nil if
// the application has left its range loop.
func (m *mirror) yieldViews(ctx context.Context, yield func(*View, error) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tasks := m.caller.Tasks
	stopCancel := context.AfterFunc(tasks.Context(), cancel) // the client's Close cancels that context
	defer stopCancel()

	var failure error
	ended := make(chan struct{})
	started := tasks.Start(func() {
		defer close(ended)
		failure = m.run(ctx)
	})
	if !started {
		return ErrClosed
	}
	defer func() {
		cancel()
		<-ended
	}()
	for {
		select {
		case <-m.copy.changed:
		case <-ended:
		}
		select {
		case <-ended: // a view that is still waiting would wrongly claim to be current
			if tasks.Stopped() {
				return ErrClosed
			}
			return failure
		default:
		}
		view := m.copy.takeView()
		if view != nil && !yield(view, nil) {
			return nil
		}
	}
}

// run connects, and reconnects after each failure, until ctx ends or the mirror is refused. It never returns nil.
func (m *mirror) run(ctx context.Context) error {
	m.loop = m.caller.NewLoop(Forever)
	m.loop.ReadOnly = true
	m.loop.Limits.ConnectTimeout = 0
	return m.caller.Retry(ctx, &m.loop, func(node *endpoints.Endpoint) retry.Result { return m.attempt(ctx, node) })
}

// attempt follows node. If that is too old for mirrors, it tries the others. An old node still serves other calls,
// so it does not count as failed.
func (m *mirror) attempt(ctx context.Context, node *endpoints.Endpoint) retry.Result {
	var tooOld []*endpoints.Endpoint
	for node != nil {
		result := m.follow(ctx, node)
		m.multiplier.DoubleIfTimedOut(result.Err)
		if refusal, ok := errors.AsType[*call.Refusal](result.Err); !ok || refusal.Code != wire.CodeNotFound {
			result.Node = m.caller.Nodes.Name(node)
			return result
		}
		tooOld = append(tooOld, node)
		node = m.caller.Nodes.PickExcept(tooOld)
	}
	status, title := wire.CodeNotFound.HTTP()
	return refusedMirror(wire.Problem{Status: status, Code: wire.CodeNotFound, Title: title, Detail: "no node serves mirrors: upgrade the nodes"})
}

// follow opens a connection to a node, and applies its steps to the copy until the connection ends.
func (m *mirror) follow(ctx context.Context, node *endpoints.Endpoint) retry.Result {
	stream, result := m.caller.Subscribe(ctx, node, m.path, http.Header{}, m.multiplier.Apply(m.caller.Config.AttemptTimeout), maxMirrorSilence)
	if stream == nil {
		if m.begun { // the mirror has worked before, so a proxy's 404 is probably temporary
			m.caller.RetryIfLostRoute(&result)
		}
		return result
	}
	defer stream.Close()
	m.begun = true
	opened := time.Now()
	err := events.ReadSteps(stream, stream.DisconnectIfTLSChanged, func(step events.Step) {
		m.copy.apply(step)
		m.multiplier = retry.TimeoutMultiplier{}
		if time.Since(opened) > retry.MaxPause { // keep backing off if connections break right after they open
			m.loop.ResetBackoff()
		}
	})
	if refused, ok := errors.AsType[*events.RefusedError](err); ok {
		return refusedMirror(refused.Problem)
	}
	if ctx.Err() == nil {
		m.copy.disconnect()
	}
	return stream.Broken(err)
}

// refusedMirror returns the result that ends a mirror with a refusal.
func refusedMirror(problem wire.Problem) retry.Result {
	return retry.Result{Verdict: retry.Rejected, Sent: true, Err: &call.Refusal{Problem: problem}}
}
