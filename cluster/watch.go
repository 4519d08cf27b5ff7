package cluster

import (
	"cmp"
	"context"
	"time"

	"fencepost/cluster/feed"
	"fencepost/cluster/internal/await"
)

const (
	// announcePace is the least time between two broadcasts to watchers. A lone
	// event goes out at once; under load each watcher is woken, and writes to its
	// connection, at most a hundred times a second, and watchers take half the time at most.
	announcePace = 10 * time.Millisecond
	// lagCheckEvery is how often a node checks whether it is too far behind for watchers.
	lagCheckEvery = 250 * time.Millisecond
)

// Watch opens a watch of this node's events from a public index on, inclusive; 0:
// from now on. The error is ErrNoLeader, ErrShuttingDown, ErrCatchingUp, ErrTooManyWatchers or
// a *CompactedError. A node that falls behind, or shuts down, ends its
// watches with these errors as well: another node may know more (P13).
func (n *Node) Watch(from uint64, renewals bool) (*feed.Watcher, error) {
	replaying := from == 0 && !n.report.caughtUp() // old events would come as new ones
	w, err := n.machine.Feed.Watch(from, renewals)
	if err != nil {
		return nil, err
	}
	// After it was opened: what ends all watches from here on ends this one, too.
	switch {
	case n.life.closing.Load():
		err = ErrShuttingDown
	case !n.life.knowsLeader():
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

// checkWatchLag returns an error if watchers should go to another node. This one may be cut off, or
// hear a leader whose entries it doesn't get or can't store.
func (n *Node) checkWatchLag() error {
	switch {
	case time.Since(cmp.Or(n.report.currentAt(), n.report.started)) < n.cfg.maxWatchLag():
		return nil
	case n.life.knowsLeader():
		return ErrCatchingUp
	}
	return ErrNoLeader
}

// EventsSince says where a watch of the events from a time on begins: see feed.Feed.Since.
func (n *Node) EventsSince(t time.Time, renewals bool) (from uint64, kept time.Time, complete bool) {
	return n.machine.Feed.Since(t, renewals)
}

// tendWatches tells watchers what is new, and ends their watches when checkLag fails.
func tendWatches(ctx context.Context, events *feed.Feed, checkLag func() error) {
	lagTicks := time.Tick(lagCheckEvery)
	for {
		select {
		case <-ctx.Done():
			return
		case <-events.Due():
			began := time.Now()
			events.Announce()
			if !await.Sleep(ctx, max(announcePace, time.Since(began))) {
				return
			}
		case <-lagTicks:
			if err := checkLag(); err != nil {
				events.End(err)
			}
		}
	}
}
