package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// This file makes a worker a member of its group. The worker acquires a slot of the members' lease, watches that lease,
// and computes its share of the partitions again whenever the members change.
// A task is the goroutine that acquires one partition, and runs the application's function for it.

const (
	// After a change, a worker reads the members once they have been unchanged for quietTime, but after maxChurn at the
	// latest. So workers that start together cause only one new assignment.
	quietTime = 100 * time.Millisecond
	maxChurn  = time.Second
	// rereadEvery is how often a worker reads the members even without an event. That limits the delay if its watch
	// hangs, or if the node refuses the watch because it has too many.
	rereadEvery = 10 * time.Second
	// joinWait is how long one acquire waits for a slot in a full group. The worker then logs that, and tries again.
	joinWait = time.Minute
)

// A membership is a worker's slot in the members' lease.
type membership struct {
	lease *client.Lease
	ctx   context.Context         // is cancelled when the lease is lost, or the worker leaves
	end   context.CancelCauseFunc // cancels ctx
}

// participate joins the group, and keeps the worker's share up to date until the membership is lost, a request fails
// for good, or ctx is done. Then it asks all tasks to finish, leaves the group, and returns the reason.
func (w *worker) participate(ctx context.Context) error {
	// Check the layout before joining. A worker with the wrong layout would otherwise move partitions by joining,
	// only to leave again.
	if err := w.group.checkLayout(ctx); isPermanent(err) {
		return err
	} else if err != nil && !errors.Is(err, client.ErrNotFound) {
		w.warn(ctx, "reading the group's layout failed", err)
	}
	member, err := w.group.client.Acquire(ctx, w.group.membersLease(), w.acquireOptions(client.Slots(MaxWorkers), client.Wait(joinWait))...)
	if err != nil {
		return err
	}
	defer func() {
		w.setShare(share{})  // an empty share, which asks all tasks to finish
		w.releaseNow(member) // without queueing behind the partitions' releases
	}()
	ctx, end := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer end(nil)
	// Until participate returns, the loss of the member's lease cancels ctx.
	defer context.AfterFunc(member.Context(), func() { end(member.Err()) })()

	changed := make(chan struct{}, 1)
	watching.Go(func() { end(w.watchMembers(ctx, changed)) })
	watching.Go(func() { w.renewWhileNew(ctx, member) }) // extra renewals show starting workers that this one is alive
	if err = w.group.agreeOnLayout(ctx, member); err == nil {
		err = w.followMembers(&membership{member, ctx, end}, changed)
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// watchMembers sends on changed whenever the members may have changed. It restarts a watch that fails.
// It returns nil when ctx is done, or an error that no retry can fix.
func (w *worker) watchMembers(ctx context.Context, changed chan<- struct{}) (fatal error) {
	signal := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	name := w.group.membersLease()
	loop := requestLoop()
	loop.RepeatUntil(ctx, func() bool {
		// Begun signals when the watch is connected, because changes before that have no event.
		for e, err := range w.group.client.Watch(ctx, client.Watch{Prefix: name, Kinds: []string{wire.WatchLease}, Begun: signal}) {
			switch {
			case isPermanent(err):
				fatal = err
				return true
			case err != nil:
				w.warn(ctx, "watching the members failed", err)
			// The members may have changed after a restore, or any event of their lease that is not just about its queue.
			case e.Kind == wire.EventRestored, e.Name == name && e.Kind != wire.EventQueued && e.Kind != wire.EventDequeued:
				signal()
			}
		}
		return false
	})
	return fatal
}

// followMembers reads the members after each change, and updates the worker's share.
// It returns nil when the membership's context is done, or an error that must end the membership.
func (w *worker) followMembers(m *membership, changed <-chan struct{}) error {
	ctx, member := m.ctx, m.lease
	var known []uint64 // the members' tokens from which the current share was computed
	// wait is how long until the next read if no change is signalled.
	for wait := quietTime; awaitChange(ctx, changed, wait); {
		members, err := w.readMembers(ctx)
		wait = rereadEvery
		switch {
		case isPermanent(err):
			return err
		case err != nil: // keep the current share, and read again soon
			w.warn(ctx, "reading the members failed", err)
			wait = maxChurn
		case !slices.Contains(members, member.Token()):
			return fmt.Errorf("%w: token %d no longer holds %s", client.ErrLost, member.Token(), member.Name())
		case !slices.Equal(members, known):
			known = members
			// assign returns, for each partition, the token of the member that should have it.
			w.setShare(share{membership: m, workers: len(members), owners: assign(w.group.count, members)})
		}
	}
	return nil
}

// readMembers returns the tokens of the group's members, in ascending order.
func (w *worker) readMembers(ctx context.Context) (tokens []uint64, err error) {
	l, err := w.group.client.GetLease(ctx, w.group.membersLease())
	if err != nil {
		return nil, err
	}
	for _, h := range l.Holders {
		tokens = append(tokens, h.Token)
	}
	slices.Sort(tokens)
	return tokens, nil
}

// awaitChange waits until a burst of changes is over (see quietTime), or for timeout if no change comes.
// It returns false if ctx is done.
func awaitChange(ctx context.Context, changed <-chan struct{}, timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	var firstChange time.Time
	for {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-changed:
			if firstChange.IsZero() {
				firstChange = time.Now()
			}
			timer.Reset(min(quietTime, maxChurn-time.Since(firstChange)))
		}
	}
}
