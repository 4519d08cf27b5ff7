package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/events"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// maxWatchSilence is how long a watch's connection may deliver nothing before it counts as dead. Even without events,
// a node sends a message every 10 seconds. It has the watch's position: the index up to which all events were sent.
const maxWatchSilence = 25 * time.Second

// A Watch selects the events of [Client.Watch]. The zero Watch selects everything but renewals, from now on.
type Watch struct {
	Prefix   string   // only leases and keys whose names begin with this
	Kinds    []string // any of WatchLease, WatchKV and WatchRefused; empty means all
	From     uint64   // the first index that you want, which may be in the future; 0 means from now on
	Renewals bool     // also report renewals, of which there are many
	// Since begins the watch at a time in the past, unless From is set. If the node's events don't reach
	// back that far, the first event has the kind EventGap.
	Since time.Time
	// UntilNow ends the watch after all changes that had completed when it began.
	UntilNow bool
	// Begun, if set, is called once, when the watch is connected. The watch misses no event after that.
	Begun func()
	// Connected, if set, is called with true each time that a node begins to serve the watch, and with false
	// when that connection has ended. The watch waits for Connected to return.
	Connected func(bool)
	// Patience is how long the watch may be disconnected before it fails with ErrUnavailable.
	// 0 means no limit.
	Patience time.Duration
}

// An Event is something that happened to a lease or key. It has the fields of [EventData], such as Index, Kind, Name and Key.
type Event struct {
	wire.Event
	// Last says that no further event of this watch has the same Index. To resume a watch later,
	// save Index+1 whenever Last is set, and pass that as From.
	Last bool
	Raw  []byte // the event's JSON, as the node sent it
}

// Watch yields events as they happen, ordered by index. If a connection breaks, it resumes at another
// node, and neither misses nor repeats an event. You may leave the loop at any time.
//
//	for e, err := range c.Watch(ctx, client.Watch{Prefix: "jobs/"}) {
//		if err != nil {
//			return err
//		}
//		fmt.Println(e.Index, e.Kind, e.Name)
//	}
//
// An error is the last thing that it yields:
//
//   - [ErrCompacted], if no node keeps the next events any more. Read the current state, and watch again.
//   - Another *[Error], if the cluster refuses the watch.
//   - An *[OutcomeError] that matches [ErrUnavailable], when ctx ends or the Patience runs out.
//
// If the cluster starts again empty, the watch gets [EventRestored]. With 'fencepost dev' it doesn't,
// and misses the new cluster's events up to the index that it had already reached.
//
// To read the current state and miss no later change, call [Client.Cluster], then list the keys or leases,
// and then watch from the cluster's Index + 1. The first events may already be reflected in the list.
func (c *Client) Watch(ctx context.Context, w Watch) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		watcher := &watcher{caller: c.caller, watch: w, yield: yield, lastAlive: time.Now()}
		// Elections and package presence use ctx to bind a watch to one cluster. An application's watch is not bound.
		watcher.cluster, watcher.boundToCluster = events.ClusterOf(ctx)
		if w.From > 0 {
			watcher.cursor = events.After(w.From - 1)
		}
		err := watcher.run(ctx)
		if err != nil {
			yield(nil, err)
		}
	}
}

// A watcher runs one watch, over as many connections as it takes.
type watcher struct {
	caller *call.Caller
	watch  Watch
	yield  func(*Event, error) bool

	boundToCluster bool   // fail if a cluster with another id answers, as after a restart without data
	cluster        string // the id of the watched cluster; empty until it is known

	cursor         events.Cursor // the position from which the next connection resumes
	loop           retry.Loop
	multiplier     retry.TimeoutMultiplier // lengthens the timeout for opening a connection after a slow answer
	lastAlive      time.Time               // when the watch was last known to be connected; Patience counts from here
	compactedNodes int                     // how many nodes in a row have answered that they no longer keep the next events
	begun          bool                    // a node has accepted the watch at least once
}

// run connects, and reconnects after each failure, until the watch ends. It returns nil if the application has left
// its range loop, or if a watch with UntilNow has caught up.
func (w *watcher) run(ctx context.Context) error {
	w.loop = w.caller.NewLoop(Forever) // the call may block for ever, so the client's patience does not limit it
	w.loop.ReadOnly = true
	w.loop.Check = w.checkPatience
	err := w.caller.Retry(ctx, &w.loop, func(node *endpoints.Endpoint) retry.Result { return w.attempt(ctx, node) })
	if gaveUp, ok := err.(*retry.Error); ok {
		return callError("watch", gaveUp)
	}
	return attemptError(err)
}

// checkPatience returns an error if the watch has been disconnected for longer than its Patience.
func (w *watcher) checkPatience() error {
	if w.watch.Patience > 0 && time.Since(w.lastAlive) > w.watch.Patience {
		return context.DeadlineExceeded
	}
	return nil
}

// attempt runs one connection to a node, and returns a result that tells the retry loop whether to reconnect.
// The result's Verdict is Answered if the watch is finished, Unavailable or Unknown to reconnect, and Rejected or
// Refused to fail, unless the result is marked as Temporary.
func (w *watcher) attempt(ctx context.Context, node *endpoints.Endpoint) retry.Result {
	began := time.Now()
	result := w.follow(ctx, node)
	w.multiplier.DoubleIfTimedOut(result.Err)
	if w.lastAlive.After(began) { // this connection has delivered a message
		w.madeProgress(began)
	}
	if errors.Is(attemptError(result.Err), ErrCompacted) {
		// Another node may still keep the events, so the watch fails only after it has tried each endpoint.
		w.compactedNodes++
		result.Verdict = retry.Unavailable
		if w.compactedNodes > w.caller.Nodes.OtherNodeCount() || w.caller.Config.NoRetry {
			result.Verdict = retry.Rejected
		}
	}
	return result
}

// madeProgress resets the watch's failure counts after a connection that delivered messages.
// began is when that connection was opened.
func (w *watcher) madeProgress(began time.Time) {
	w.compactedNodes = 0
	w.multiplier = retry.TimeoutMultiplier{}
	// Reset the backoff only if the connection worked for longer than the longest pause.
	// So the watch keeps backing off if connections break right after they open.
	if w.lastAlive.Sub(began) > retry.MaxPause {
		w.loop.ResetBackoff()
	}
	// A connection that did not time out counts as alive until now, so its quiet time uses up none of the Patience.
	if time.Since(w.lastAlive) < maxWatchSilence {
		w.lastAlive = time.Now()
	}
}

// follow opens a connection to a node, and yields its events until the connection or the watch ends.
func (w *watcher) follow(ctx context.Context, node *endpoints.Endpoint) retry.Result {
	path, header := w.request()
	// Only the start of the response must arrive within the timeout.
	stream, result := w.caller.Subscribe(ctx, node, path, header, w.multiplier.Apply(w.caller.Config.AttemptTimeout), maxWatchSilence)
	if stream == nil {
		if w.begun {
			// The watch has worked before, so a proxy's 404 is probably temporary.
			w.caller.RetryIfLostRoute(&result)
		}
		return result
	}
	defer stream.Close()
	cluster := stream.Header.Get(wire.HeaderCluster)
	if w.boundToCluster && differentClusters(w.cluster, cluster) {
		// Sent says that the request has reached a node.
		return retry.Result{Verdict: retry.Rejected, Sent: true, Err: events.ErrOtherCluster}
	}
	w.cluster = cmp.Or(w.cluster, cluster)
	if w.watch.Begun != nil && !w.begun {
		w.watch.Begun()
	}
	w.begun = true

	connected := false
	// Read calls Line for each line, Message for each complete message, and Event for each event that is new.
	err := w.cursor.Read(stream, events.Handler{
		Line: func() {
			stream.RestartSilence() // one read can have many events, and the application may take long for each
			if _, canResume := w.cursor.Position(); canResume {
				stream.DisconnectIfTLSChanged()
			}
		},
		Message: func() {
			if !connected { // report it only now, because the first message has the position from which to resume
				connected = true
				w.reportConnected(true)
			}
			w.lastAlive = time.Now()
		},
		Event: func(e events.Event) bool { return w.yield(&Event{Event: e.Event, Last: e.Last, Raw: e.Raw}, nil) },
	})
	if connected {
		w.reportConnected(false)
	}
	leftLoop := err == events.ErrStopped
	gotAllEvents := err == io.EOF && w.watch.UntilNow && w.caughtUp(stream.Header)
	if leftLoop || gotAllEvents {
		return retry.Result{Verdict: retry.Answered}
	}
	result = stream.Broken(err)
	if _, compacted := err.(*events.CompactedError); compacted { // it says more than the end of the stream does
		result.Err = err
	}
	return result
}

// differentClusters reports whether two cluster ids are known to differ. An empty id is unknown, since a proxy may
// have dropped its header.
func differentClusters(a, b string) bool { return a != b && a != "" && b != "" }

func (w *watcher) reportConnected(connected bool) {
	if w.watch.Connected != nil {
		w.watch.Connected(connected)
	}
}

// caughtUp reports whether the watch has reached the index that the node reported when it began to answer.
// The end of the response does not prove that, because a proxy may end a truncated response as if it were complete.
func (w *watcher) caughtUp(header http.Header) bool {
	present, err := strconv.ParseUint(header.Get(wire.HeaderIndex), 10, 64)
	position, known := w.cursor.Position()
	return err == nil && known && position >= present
}

// request returns the path and the header that resume the watch at its position.
func (w *watcher) request() (path string, header http.Header) {
	header = http.Header{}
	query := url.Values{}
	position, known := w.cursor.Position()
	if known {
		header.Set(wire.HeaderLastEventID, strconv.FormatUint(position, 10))
	} else if !w.watch.Since.IsZero() {
		query.Set("since", w.watch.Since.UTC().Format(wire.TimeFormat))
	}
	if w.watch.Prefix != "" {
		query.Set("prefix", w.watch.Prefix)
	}
	for _, kind := range w.watch.Kinds {
		query.Add("kind", kind)
	}
	if w.watch.Renewals {
		query.Set("renewals", "true")
	}
	if w.watch.UntilNow {
		query.Set("follow", "false")
	}
	return call.WithQuery("/v1/watch", query), header
}
