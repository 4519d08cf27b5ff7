package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"fencepost/client/internal/call"
	"fencepost/client/internal/events"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
	"fencepost/internal/causes"
)

// valueKey is the entry of the lease's metadata in which the elected candidate publishes its value.
const valueKey = "value"

// An Election chooses a leader among your processes: whoever holds its lease leads. Candidates lead in the order
// in which they came. Each Election value is one candidate, also within one process. It is safe for concurrent use.
//
// A leader that was paused may have been replaced without noticing. So pass its token with every write.
type Election struct {
	c    *Client
	name string
	opts []AcquireOption

	mu          sync.Mutex // guards the fields below
	lease       *Lease     // from the last campaign that was won; nil before the first
	campaigning bool       // Campaign or Run is in progress
}

// A Leader is the winner of an [Election]. The zero Leader means that nobody leads.
type Leader struct {
	Holder string // its label; see the option Holder
	Token  uint64 // its fencing token
	Value  string // what it passed to Campaign
}

// NewElection returns a candidate for the lease of this name. The options apply to each campaign; [Wait] is ignored.
func NewElection(c *Client, name string, opts ...AcquireOption) *Election {
	return &Election{c: c, name: name, opts: opts}
}

// Campaign waits until this candidate leads, or ctx ends. It publishes value to the observers: up to 4 KiB, such as an address.
//
// The candidate leads until the returned lease ends, so work under [Lease.Context]. After that, call Campaign
// again to be a candidate again. Campaign fails if this Election already leads, or is already campaigning.
// [Election.Run] does all that for you.
func (e *Election) Campaign(ctx context.Context, value string) (*Lease, error) {
	if err := e.beginCampaign(); err != nil {
		return nil, fmt.Errorf("campaign for %s: %w", e.name, err)
	}
	// Acquire again if the candidate lost its place in the queue or its grant, or the cluster was down.
	l, err := e.campaign(ctx, value, func(err error) bool { return lostPlaceOrGrant(err, Forever) || e.retriesOutage(err) })
	e.mu.Lock()
	defer e.mu.Unlock()
	e.campaigning = false
	if err == nil {
		e.lease = l
	}
	return l, err
}

// beginCampaign marks this Election as campaigning. It fails if the Election is already campaigning or leading.
func (e *Election) beginCampaign() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.campaigning:
		return errors.New("is a candidate already")
	case e.lease != nil && e.lease.Err() == nil:
		return errors.New("leads already")
	}
	e.campaigning = true
	return nil
}

// campaign waits without a time limit for the election's lease, with value in its metadata.
// It repeats the acquire, with backoff, for as long as shouldRetry returns true for the error.
func (e *Election) campaign(ctx context.Context, value string, shouldRetry func(error) bool) (l *Lease, err error) {
	opts := append(slices.Clone(e.opts), Wait(Forever), Metadata(map[string]string{valueKey: value}))
	loop := retry.Loop{Backoff: retry.DefaultBackoff()}
	loop.RepeatUntil(ctx, func() bool {
		l, err = e.c.Acquire(ctx, e.name, opts...)
		return !shouldRetry(err)
	})
	return l, withContextError(ctx, err)
}

// retriesOutage reports whether a call failed only because the cluster gave no answer, and the election should retry.
// It is always false for a client with WithoutRetry.
func (e *Election) retriesOutage(err error) bool {
	_, noAnswer := errors.AsType[*OutcomeError](err)
	return noAnswer && !e.c.config.calls.NoRetry
}

// withContextError is for the last error of a retry loop, which ctx may have stopped between two calls. If err is an
// *OutcomeError that wraps no cause yet, it makes err wrap ctx.Err(), so that errors.Is finds that. It returns err.
func withContextError(ctx context.Context, err error) error {
	if o, ok := errors.AsType[*OutcomeError](err); ok && o.cause == nil {
		o.cause = ctx.Err()
	}
	return err
}

// Resign releases the lease if this candidate leads, so that the next one does.
// After an error, you may call it again.
//
// Under [Election.Run], it does not wait until the leader's function has returned. To let that function finish
// first, cancel the context of Run instead.
func (e *Election) Resign(ctx context.Context) error {
	e.mu.Lock()
	l := e.lease
	e.mu.Unlock()
	if l == nil {
		return nil
	}
	return l.Release(ctx)
}

// Observe yields the current leader, and then each change, in order. During an outage it yields nothing, so the last
// leader that it yielded may be outdated. Afterwards it may skip leaders that came and went meanwhile.
// It ends with an error when ctx ends, or if the cluster refuses its requests.
func (e *Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		o := &observer{e: e, yield: yield}
		var err error
		loop := retry.Loop{Backoff: retry.DefaultBackoff()}
		loop.RepeatUntil(ctx, func() bool {
			err = o.followAcrossGaps(ctx)
			// If the cluster gave no answer, and ctx is not done, log why.
			if failure, ok := errors.AsType[*OutcomeError](err); ok && failure.Last != nil && ctx.Err() == nil {
				e.c.caller.WarnOfOutage(causes.Of(failure))
			}
			return !e.retriesOutage(err)
		})
		if err != nil {
			yield(Leader{}, withContextError(ctx, err))
		}
	}
}

// An observer tracks the election's leader for one call of Observe.
type observer struct {
	e           *Election
	yield       func(Leader, error) bool
	current     Leader  // the leader according to the last read and the events since
	lastYielded *Leader // nil before the first yield
}

// yieldIfChanged yields the current leader, unless it is the one that was yielded last.
// It returns false if the application has left its range loop.
func (o *observer) yieldIfChanged() bool {
	if o.lastYielded != nil && *o.lastYielded == o.current {
		return true
	}
	leader := o.current
	o.lastYielded = &leader
	return o.yield(leader, nil)
}

// followAcrossGaps repeats follow until the application leaves its range loop, or a call fails.
func (o *observer) followAcrossGaps(ctx context.Context) error {
	for {
		again, err := o.follow(ctx)
		if !again {
			return err
		}
	}
}

// follow reads and yields the current leader, and then watches the lease for changes from that index on.
// It returns again == true if the leader must be read again: the nodes no longer keep the next events, or the
// cluster was restored or replaced. It returns false and no error if the application has left its range loop.
func (o *observer) follow(ctx context.Context) (again bool, err error) {
	index, cluster, err := o.read(ctx)
	if err != nil {
		return false, err
	}
	if !o.yieldIfChanged() {
		return false, nil
	}
	// Make the watch fail with ErrOtherCluster if it reaches another cluster, where index would mean nothing.
	ctx = events.WithinCluster(ctx, cluster)
	for e, err := range o.e.c.Watch(ctx, Watch{Prefix: o.e.name, Kinds: []string{wire.WatchLease}, From: index + 1}) {
		restored := err == nil && e.Kind == wire.EventRestored
		switch {
		case isAny(err, ErrCompacted, events.ErrOtherCluster), restored:
			return true, nil
		case err != nil:
			return false, err
		}
		if e.Name == o.e.name { // the prefix also matches longer names
			o.apply(e)
		}
		// One log entry can release the lease and grant it to the next candidate, so yield only after its last event.
		if e.Last && !o.yieldIfChanged() {
			return false, nil
		}
	}
	return false, nil
}

// apply updates the current leader from an event of the election's lease.
func (o *observer) apply(e *Event) {
	switch e.Kind {
	case wire.EventGranted:
		o.current = Leader{Holder: e.Holder, Token: e.Token, Value: e.Metadata[valueKey]}
	case wire.EventReleased, wire.EventExpired:
		if e.PreviousToken == o.current.Token { // PreviousToken is the token whose lease has ended
			o.current = Leader{}
		}
	}
}

// read reads the lease, and sets the current leader. It returns the index that the answer reflects, and the id of the
// cluster that answered.
func (o *observer) read(ctx context.Context) (index uint64, cluster string, err error) {
	var l wire.Lease
	what := "get lease " + o.e.name
	req := call.Get(call.LeasePath(o.e.name), nil)
	answer, err := o.e.c.do(ctx, what, &req, &l)
	var refusal *Error
	switch {
	// The lease does not exist, so nobody leads. The refusal has the index from which to watch.
	case errors.Is(err, ErrNotFound) && errors.As(err, &refusal) && refusal.index > 0:
		o.current = Leader{}
		return refusal.index, refusal.cluster, nil
	case err != nil:
		return 0, "", err
	}
	o.current = Leader{}
	if l.Held {
		o.current = Leader{Holder: l.Holder, Token: l.Token, Value: l.Metadata[valueKey]}
	}
	if answer.Index == 0 { // the header is missing, so there is no index from which to watch
		return 0, "", callError(what, answer.Malformed(errors.New("it has no "+wire.HeaderIndex)))
	}
	return answer.Index, answer.Cluster, nil
}
