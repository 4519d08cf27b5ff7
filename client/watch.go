package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// maxWatchSilence is how long a watch's connection may be silent. A node sends its position every
// 10 seconds, so a connection that has been silent for longer is dead.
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
	// Begun, if set, is called once, when the watch is connected. It misses no event after that.
	Begun func()
	// Connected, if set, is called with true each time that a node begins to serve the watch, and with false
	// when that connection has ended. The watch goes on when it has returned.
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
// A watch does not notice if the cluster starts again empty. It misses that cluster's events up to its own position.
//
// To read the current state and miss no later change, call [Client.Cluster], then list the keys or leases,
// and then watch from the cluster's Index + 1. The first events may already be reflected in the list.
func (c *Client) Watch(ctx context.Context, w Watch) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		watcher := &watcher{caller: c.caller, watch: w, yield: yield, lastAlive: time.Now()}
		watcher.cluster, watcher.keepsToCluster = events.ClusterOf(ctx)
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

	keepsToCluster bool
	cluster        string // its id; "": not known yet

	cursor    events.Cursor
	loop      retry.Loop
	stretch   retry.Stretch
	lastAlive time.Time // when the watch was last known to be connected; Patience counts from here
	compacted int       // how many nodes in a row no longer keep the next events
	begun     bool
	lastErr   error
}

// run returns nil if the caller has left its loop, or a watch with UntilNow has caught up.
func (w *watcher) run(ctx context.Context) error {
	w.loop = w.caller.NewLoop(Forever)
	w.loop.ReadOnly = true
	w.loop.Check = w.checkPatience
	err := w.caller.Retry(ctx, &w.loop, func(node *endpoints.Endpoint) retry.Result { return w.attempt(ctx, node) })
	if gaveUp, ok := err.(*retry.Error); ok {
		gaveUp.Last = w.lastErr // the last connection that reached a node may have been long ago
		return callError("watch", gaveUp)
	}
	return attemptError(err)
}

func (w *watcher) checkPatience() error {
	if w.watch.Patience > 0 && time.Since(w.lastAlive) > w.watch.Patience {
		return context.DeadlineExceeded
	}
	return nil
}

// attempt follows one connection, and decides what its end means for the watch.
func (w *watcher) attempt(ctx context.Context, node *endpoints.Endpoint) retry.Result {
	began := time.Now()
	result := w.follow(ctx, node)
	w.stretch.After(result.Err)
	if w.lastAlive.After(began) { // this connection has delivered a message
		w.madeProgress(began)
	}
	if ctx.Err() == nil || w.lastErr == nil { // the end of ctx says less than the failure before it
		w.lastErr = result.Err
	}
	if errors.Is(attemptError(result.Err), ErrCompacted) {
		// Nodes keep events from different indexes on, so each is asked before the watch fails.
		w.compacted++
		result.Verdict = retry.Unavailable
		if w.compacted > w.caller.Nodes.Spare() || w.caller.Config.NoRetry {
			result.Verdict = retry.Rejected
		}
	}
	return result
}

// madeProgress notes that the connection which began at the given time has brought messages.
func (w *watcher) madeProgress(began time.Time) {
	w.compacted = 0
	w.stretch = retry.Stretch{}
	// Reset the backoff only if the connection worked for longer than the longest pause, half a second.
	// So the watch keeps backing off if connections break right after they open.
	if w.lastAlive.Sub(began) > retry.MaxPause {
		w.loop.ResetBackoff()
	}
	// A connection that did not time out counts as alive until now, so its quiet time uses up none of the Patience.
	if time.Since(w.lastAlive) < maxWatchSilence {
		w.lastAlive = time.Now()
	}
}

// follow opens a connection to a node, and reads it to its end.
func (w *watcher) follow(ctx context.Context, node *endpoints.Endpoint) retry.Result {
	connection, disconnect := context.WithCancelCause(ctx)
	defer disconnect(nil)
	tlsAtConnect := w.caller.Credentials.Current(ctx).TLS
	path, header := w.request()
	resp, result := w.caller.Open(connection, node, path, header, call.Events(), w.stretch.Of(w.caller.Config.AttemptTimeout))
	if resp == nil {
		if w.begun {
			w.caller.AwaitRoute(&result)
		}
		return result
	}
	defer resp.Body.Close()
	cluster := resp.Header.Get(wire.HeaderCluster)
	if w.keepsToCluster && differentClusters(w.cluster, cluster) {
		return retry.Result{Verdict: retry.Rejected, Sent: true, Err: events.ErrOtherCluster}
	}
	w.cluster = cmp.Or(w.cluster, cluster)
	if w.watch.Begun != nil && !w.begun {
		w.watch.Begun()
	}
	w.begun = true

	silence := time.AfterFunc(maxWatchSilence, func() { disconnect(call.Overdue(node, maxWatchSilence)) })
	defer silence.Stop()
	connected := false
	err := w.cursor.Read(resp.Body, events.Handler{
		Line: func() {
			silence.Reset(maxWatchSilence)
			w.caller.Discovery.Refresh()
			_, canResume := w.cursor.Position()
			if w.caller.Credentials.Current(ctx).TLS != tlsAtConnect && canResume && !w.caller.Config.NoRetry {
				disconnect(errors.New("the TLS files have changed"))
			}
		},
		Message: func() {
			if !connected { // only now, since the first message has the position from which to resume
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
	if err == events.ErrStopped || err == io.EOF && w.watch.UntilNow && w.caughtUp(resp) {
		return retry.Result{Verdict: retry.Answered}
	}
	if ctx.Err() == nil {
		w.caller.Nodes.MarkFailed(node, "")
	}
	if _, compacted := err.(*events.CompactedError); !compacted {
		err = cmp.Or(context.Cause(connection), fmt.Errorf("the stream of %s ended: %w", node.URL, err))
	}
	return retry.Result{Verdict: retry.Unavailable, Sent: true, Err: err}
}

// differentClusters compares the ids in two answers. A proxy may have dropped either.
func differentClusters(a, b string) bool { return a != b && a != "" && b != "" }

func (w *watcher) reportConnected(connected bool) {
	if w.watch.Connected != nil {
		w.watch.Connected(connected)
	}
}

// caughtUp reports whether the watch has reached the present. A proxy may end a response that was cut as if it were whole.
func (w *watcher) caughtUp(resp *http.Response) bool {
	present, err := strconv.ParseUint(resp.Header.Get(wire.HeaderIndex), 10, 64)
	position, known := w.cursor.Position()
	return err == nil && known && position >= present
}

// request returns the path and the header that resume the watch at its position.
func (w *watcher) request() (path string, header http.Header) {
	header = http.Header{"Accept": {wire.ContentTypeEvents}}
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
