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

const (
	// A worker reads the members once they have been unchanged for quietTime, or have kept
	// changing for maxChurn. So workers that start together cause one assignment.
	quietTime = 100 * time.Millisecond
	maxChurn  = time.Second
	// rereadEvery bounds the delay from a watch that is silent, or that the node has no room for.
	rereadEvery = 10 * time.Second
	// joinWait is how often a worker logs that it waits for a place in the group.
	joinWait = time.Minute
)

// A membership is a worker's slot in the members' lease.
type membership struct {
	lease *client.Lease
	ctx   context.Context // ends when the lease is lost, or the worker leaves
	end   context.CancelCauseFunc
}

// participate is one membership: it joins, and follows the members until that ends or ctx does.
func (w *worker) participate(ctx context.Context) error {
	// A worker that will be refused must not join, because that would move partitions.
	if err := w.group.checkLayout(ctx); permanent(err) {
		return err
	} else if err != nil && !errors.Is(err, client.ErrNotFound) {
		w.warn(ctx, "reading the group's layout failed", err)
	}
	member, err := w.group.client.Acquire(ctx, w.group.membersLease(), w.acquireOptions(client.Slots(MaxWorkers), client.Wait(joinWait))...)
	if err != nil {
		return err
	}
	defer func() {
		w.setShare(share{})
		w.releaseNow(member)
	}()
	ctx, end := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer end(nil)
	defer context.AfterFunc(member.Context(), func() { end(member.Err()) })()

	changed := make(chan struct{}, 1)
	watching.Go(func() { end(w.watchMembers(ctx, changed)) })
	watching.Go(func() { w.renewWhileNew(ctx, member) })
	if err = w.group.agreeOnLayout(ctx, member); err == nil {
		err = w.followMembers(&membership{member, ctx, end}, changed)
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// watchMembers signals whenever the members may have changed.
func (w *worker) watchMembers(ctx context.Context, changed chan<- struct{}) (fatal error) {
	signal := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	name := w.group.membersLease()
	loop := requestLoop()
	loop.Until(ctx, func() bool {
		for e, err := range w.group.client.Watch(ctx, client.Watch{Prefix: name, Kinds: []string{wire.WatchLease}, Begun: signal}) {
			switch {
			case permanent(err):
				fatal = err
				return true
			case err != nil:
				w.warn(ctx, "watching the members failed", err)
			case e.Kind == wire.EventRestored, e.Name == name && e.Kind != wire.EventQueued && e.Kind != wire.EventDequeued:
				signal()
			}
		}
		return false
	})
	return fatal
}

// followMembers keeps the worker's share in step with the members.
func (w *worker) followMembers(m *membership, changed <-chan struct{}) error {
	ctx, member := m.ctx, m.lease
	var known []uint64
	for wait := quietTime; awaitChange(ctx, changed, wait); {
		members, err := w.readMembers(ctx)
		wait = rereadEvery
		switch {
		case permanent(err):
			return err
		case err != nil: // the share stays for as long as the membership does
			w.warn(ctx, "reading the members failed", err)
			wait = maxChurn
		case !slices.Contains(members, member.Token()):
			return fmt.Errorf("%w: token %d no longer holds %s", client.ErrLost, member.Token(), member.Name())
		case !slices.Equal(members, known):
			known = members
			w.setShare(share{membership: m, workers: len(members), owners: assign(w.group.count, members)})
		}
	}
	return nil
}

// readMembers returns their tokens in order.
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

// awaitChange waits for the end of a burst of changes, or for the timeout if there is none.
// It is false if ctx has ended.
func awaitChange(ctx context.Context, changed <-chan struct{}, timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	var first time.Time
	for {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-changed:
			if first.IsZero() {
				first = time.Now()
			}
			timer.Reset(min(quietTime, maxChurn-time.Since(first)))
		}
	}
}
