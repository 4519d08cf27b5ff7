package presence

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"fencepost/client"
	"fencepost/client/internal/events"
)

// A Member is a replica that is up, as far as the cluster knows.
type Member struct {
	Value  string // what it passed to Join, or else its Holder
	Holder string // its label; see [client.Holder]
	Token  uint64 // the fencing token of its lease; it grows when the member joins again
}

// A View is the list of a group's members at one moment.
type View struct {
	// Members are sorted by Value, and then by Holder. You may keep or change the slice.
	Members []Member
	// Current is false while the cluster can't confirm the list. Members is then the last list that was known,
	// which is empty if there was none.
	Current bool
}

// Watch yields the members of a group, and again after each change. If your loop is slow, it skips to the newest view.
// You may leave the loop at any time.
//
// If the cluster becomes unavailable, Watch yields the last list with Current false: within 10 seconds if the
// connection breaks, and within 30 if it goes silent. An ordinary failover doesn't cause that. After a restore,
// Current is false until members can join again. If the cluster is restarted without its data, Watch yields the
// new cluster's list.
//
// If Watch yields an error, along with the last list, it then stops. The error matches ctx.Err() if ctx has ended.
// Otherwise it is a refusal that no retry can cure, such as a missing permission.
func Watch(ctx context.Context, c *client.Client, group string) iter.Seq2[View, error] {
	return func(yield func(View, error) bool) {
		list := newRoster()
		err := validate(c, group)
		if err == nil {
			o := &observer{client: c, name: leaseOf(group), list: list}
			err = o.yieldViews(ctx, yield)
		}
		if err != nil {
			last, _, _ := list.view()
			yield(View{Members: last.Members}, fmt.Errorf("watch the group %s: %w", group, err))
		}
	}
}

// errReadAgain ends a watch whose events can no longer bring the list of members up to date.
var errReadAgain = errors.New("the list must be read again")

// An observer keeps a roster, the local copy of a group's members, in step with the cluster.
type observer struct {
	client *client.Client
	name   string // the name of the group's lease
	list   *roster
}

// yieldViews runs the observer in a goroutine, and yields each view that differs from the one before.
// It returns the observer's error, or nil if the application has left its range loop.
func (o *observer) yieldViews(ctx context.Context, yield func(View, error) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	var failure error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		failure = o.run(ctx)
	}()
	defer func() {
		cancel()
		<-ended
	}()

	var lastYielded *View
	for {
		// ready is false while the first read is pending and not overdue. expires fires when the view stops being current.
		view, ready, expires := o.list.view()
		isNew := lastYielded == nil || lastYielded.Current != view.Current || !slices.Equal(lastYielded.Members, view.Members)
		if ready && isNew {
			lastYielded = &View{Members: slices.Clone(view.Members), Current: view.Current}
			if !yield(view, nil) {
				return nil
			}
		}
		select {
		case <-ended:
			return failure
		case <-o.list.changed:
		case <-expires:
		}
	}
}

// run repeats follow until ctx is done, or it gets an error that no retry can fix.
func (o *observer) run(ctx context.Context) (err error) {
	var failures failureLog
	loop := requestLoop()
	loop.RepeatUntil(ctx, func() bool {
		err = o.follow(ctx)
		if isPermanent(err) {
			return true
		}
		if !errors.Is(err, errReadAgain) {
			failures.warn(ctx, "watching the group failed, trying again", o.name, err)
		}
		return false
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// follow opens a watch, reads the members once the watch is connected, and then applies the events to the roster.
// It always returns an error.
//
// If the watch is disconnected for reconnectTime, follow returns errReadAgain, so that run starts again with a new
// read. A watch that resumed after so long would replay old events, and outdated lists would be yielded as current.
func (o *observer) follow(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// cutOff ends the watch. It is created with an endless delay, and onConnection sets it at each disconnection.
	cutOff := time.AfterFunc(client.Forever, func() { stop(errReadAgain) })
	defer cutOff.Stop()

	hasRead := false
	onConnection := func(connected bool) {
		if !connected {
			o.list.limitCurrent(reconnectTime)
			cutOff.Reset(reconnectTime)
			return
		}
		cutOff.Stop()
		if ctx.Err() != nil {
			return
		}
		if hasRead {
			o.list.confirm() // the watch has resumed without a gap, so the list is current again
			return
		}
		hasRead = true
		if err := o.read(ctx); err != nil {
			stop(err)
		}
	}
	watch := client.Watch{Prefix: o.name, Kinds: []string{client.WatchLease}, Connected: onConnection}
	// WithinCluster with an empty id binds the watch to the first cluster that it reaches. It fails with
	// ErrOtherCluster if it reconnects to a different one.
	for e, err := range o.client.Watch(events.WithinCluster(ctx, ""), watch) {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, client.ErrCompacted), errors.Is(err, events.ErrOtherCluster):
			return errReadAgain
		case err != nil:
			return err
		case e.Kind == client.EventRestored:
			o.list.limitCurrent(0) // the list is no longer current
			return errReadAgain
		case e.Name == o.name:
			o.list.apply(e)
		}
	}
	return errReadAgain // not reached: a watch ends with an error
}

// read reads the group's lease, and replaces the roster's holders. For a while after a restore, the lease is "blocked":
// nobody can acquire it. Replicas may be up but can't join yet, so the empty list would be misleading, and read waits.
func (o *observer) read(ctx context.Context) (err error) {
	var l *client.LeaseStatus
	loop := requestLoop()
	loop.RepeatUntil(ctx, func() bool {
		l, err = o.client.GetLease(ctx, o.name)
		return err != nil || !l.Blocked
	})
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, client.ErrNotFound):
		l = new(client.LeaseStatus) // the group has no members
	case err != nil:
		return err
	}
	o.list.replace(l)
	return nil
}
