package cluster

import (
	"cmp"
	"context"
	"time"

	"fencepost/cluster/feed"
	"fencepost/cluster/internal/await"
	"fencepost/cluster/mirror"
)

const (
	// announcePace is the least time between two wake-ups of the watchers. After a quiet period, an event is sent
	// immediately. Under load, each watcher is woken, and writes to its connection, at most a hundred times a second.
	announcePace = 10 * time.Millisecond
	// lagCheckEvery is how often a node checks whether it is too far behind for watchers.
	lagCheckEvery = 250 * time.Millisecond
)

// Watch opens a watch of this node's events, starting at the public index from, inclusive. If from is 0, it
// starts now. Only the selected events wake the watcher.
//
// The error is ErrNoLeader, ErrShuttingDown, ErrCatchingUp, feed.ErrTooManyWatchers, or a *feed.CompactedError if the
// events at from are no longer kept. A node that falls behind or shuts down also closes its open watches with these
// errors, so that their clients move to a node that may know more (P13).
func (n *Node) Watch(from uint64, selection feed.Selection) (*feed.Watcher, error) {
	// After its start, a node replays its log until it has caught up. A watch that starts "now" would get those old
	// events as new ones.
	replaying := from == 0 && !n.report.caughtUp()
	w, err := n.machine.Feed.Watch(from, selection)
	if err != nil {
		return nil, err
	}
	// Check only after the watch is open. Otherwise the node could close all watches between the check and the
	// opening, and this one would stay open.
	switch {
	case n.life.Closing():
		err = ErrShuttingDown
	case !n.life.KnowsLeader():
		err = ErrNoLeader
	case replaying:
		err = ErrCatchingUp
	default:
		err = n.checkWatchLag()
	}
	if err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// Mirror opens a mirror of this node's state. It counts as a watch, and has the same errors.
func (n *Node) Mirror(o mirror.Options) (*mirror.Mirror, error) {
	const fromNow = 0
	watcher, err := n.Watch(fromNow, o.Selection())
	if err != nil {
		return nil, err
	}
	return n.mirrors.Open(watcher, o), nil
}

// checkWatchLag returns an error if this node lags so much that watchers should move to another node. It may be
// cut off, or it may hear a leader whose entries it doesn't receive or can't store.
func (n *Node) checkWatchLag() error {
	switch {
	// The lag counts from when this node last had everything that was committed, or from its start if it never had.
	case time.Since(cmp.Or(n.report.currentAt(), n.report.started)) < n.cfg.maxWatchLag():
		return nil
	case n.life.KnowsLeader():
		return ErrCatchingUp
	}
	return ErrNoLeader
}

// EventsSince returns the index from which a watch gets the events since time t. If some of them may have been
// dropped, complete is false, and from is about the oldest index that is still available. kept is then the time after
// which no event is missing, or zero if that is unknown.
func (n *Node) EventsSince(t time.Time, renewals bool) (from uint64, kept time.Time, complete bool) {
	return n.machine.Feed.Since(t, renewals)
}

// serveWatches runs until ctx is done. It wakes the watchers when there are new events, and closes all watches
// whenever checkLag fails.
func serveWatches(ctx context.Context, events *feed.Feed, checkLag func() error) {
	lagTicks := time.Tick(lagCheckEvery)
	for {
		select {
		case <-ctx.Done():
			return
		case <-events.Due(): // there are new events
			began := time.Now()
			events.Announce() // wakes the watchers
			// Pause for at least twice as long as the announcement took, so that watchers take at most a third of
			// the time. The writes of that pause then reach each watcher in one message.
			if !await.Sleep(ctx, max(announcePace, 2*time.Since(began))) {
				return
			}
		case <-lagTicks:
			if err := checkLag(); err != nil {
				events.End(err)
			}
		}
	}
}
