package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/retry"
)

// releasesAtOnce is how many leases of a set are released concurrently.
const releasesAtOnce = 32

// A LeaseSet is several leases that are held together. It is safe for concurrent use.
type LeaseSet struct {
	leases []*Lease        // sorted by name
	ctx    context.Context // is cancelled when any of the leases ends
	cancel context.CancelCauseFunc
}

// AcquireAll acquires the leases one by one, sorted by the bytes of their names. So programs that
// use it can't deadlock each other. A name that is given twice is acquired once.
// The options apply to each lease, but a [Wait] is for all of them together.
//
// It returns all leases or none. If one is refused, if ctx ends, or if an earlier one is lost
// during the wait, it releases those that it has acquired before it returns the error. That takes at most
func (c *Client) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*LeaseSet, error) {
	if len(names) == 0 {
		return nil, fmt.Errorf("acquire all: %w", invalid("names", "the list of names must not be empty"))
	}
	if appIdempotencyKey(ctx) != "" {
		return nil, fmt.Errorf("acquire all: %w", invalid("Idempotency-Key", "one Idempotency-Key can't acquire several leases"))
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	acq, err := newAcquisition(names[0], c.config.holder, opts) // applies the options, only to learn the wait
	if err != nil {
		return nil, err
	}
	var s *LeaseSet
	loop := retry.Loop{Backoff: retry.DefaultBackoff()}
	loop.RepeatUntil(ctx, func() bool {
		s, err = c.acquireSet(ctx, names, max(acq.wait-loop.Elapsed(), 0), opts)
		startAgain := err != nil && lostByExpiry(s.Err()) && loop.Elapsed() < acq.wait
		return !startAgain
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// lostByExpiry reports whether err says that a lease was lost because it was not renewed in time.
// The client may have noticed that itself (LostDeadline), or the cluster may have said so (ReasonExpired).
func lostByExpiry(err error) bool {
	lost, ok := errors.AsType[*LostError](err)
	return ok && (lost.Reason == LostDeadline || lost.Reason == ReasonExpired)
}

// acquireSet tries once to acquire all leases. If that fails, it releases those that it has acquired.
// It returns the set even with an error, so that the caller can check whether one of its leases was lost.
func (c *Client) acquireSet(ctx context.Context, names []string, wait time.Duration, opts []AcquireOption) (*LeaseSet, error) {
	s := new(LeaseSet)
	s.ctx, s.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	if err := s.acquire(ctx, c, names, wait, opts); err != nil {
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if failed := s.Release(bounded); failed != nil {
			c.config.log.Warn("releasing after a failed AcquireAll failed, so the leases end by their TTL", "error", failed)
		}
		return s, err
	}
	return s, nil
}

// acquire acquires the named leases in order, and adds them to the set. wait is for all of them together.
// It stops waiting as soon as a lease that is already in the set ends.
func (s *LeaseSet) acquire(ctx context.Context, c *Client, names []string, wait time.Duration, opts []AcquireOption) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)() // until this function returns, the set's end cancels ctx
	began := time.Now()
	for _, name := range names {
		left := Wait(max(wait-time.Since(began), 0))
		l, err := c.Acquire(ctx, name, append(slices.Clip(opts), left)...)
		if err != nil {
			if lost := s.Err(); lost != nil {
				return fmt.Errorf("acquire %s: %w", abbreviate(name), lost)
			}
			return err
		}
		s.leases = append(s.leases, l)
		context.AfterFunc(l.ctx, func() { s.cancel(context.Cause(l.ctx)) })
	}
	return s.Err()
}

// DoAll is like [Client.Do], for the leases of [Client.AcquireAll]. The context of f ends when any of the
// leases is lost, or when ctx ends. The other leases stay held until f has returned.
func (c *Client) DoAll(ctx context.Context, names []string, f func(context.Context, *LeaseSet) error, opts ...AcquireOption) (err error) {
	s, err := c.AcquireAll(ctx, names, opts...)
	if err != nil {
		return err
	}
	defer func() {
		// releaseAfterWork returns an error only for a lease that was lost during f. It logs a failed release.
		lost := s.each(func(l *Lease) error { return l.releaseAfterWork(ctx) })
		if lost != nil && !isLost(err) {
			err = errors.Join(err, lost)
		}
	}()
	work, cancel := c.workContext(ctx, s.leases...)
	defer cancel(nil)
	return f(leaseSetContext{work, s}, s)
}

// Lease returns the lease of this name, or nil if it is not in the set.
func (s *LeaseSet) Lease(name string) *Lease {
	i, found := slices.BinarySearchFunc(s.leases, name, func(l *Lease, name string) int { return strings.Compare(l.Name(), name) })
	if !found {
		return nil
	}
	return s.leases[i]
}

// Leases returns all leases of the set, sorted by name.
func (s *LeaseSet) Leases() []*Lease { return slices.Clone(s.leases) }

// Tokens returns the token of each lease by its name, as the field Tokens of a [TxnRequest] needs them.
func (s *LeaseSet) Tokens() map[string]uint64 {
	tokens := make(map[string]uint64, len(s.leases))
	for _, l := range s.leases {
		tokens[l.Name()] = l.Token()
	}
	return tokens
}

// Context returns a context that ends when any of the leases is lost or released. Its cause is that of
// [Lease.Context]. The other leases stay held until Release, because the work may not have stopped yet.
func (s *LeaseSet) Context() context.Context { return leaseSetContext{s.ctx, s} }

// Err returns nil while all leases are held, and then the cause of Context. Like [Lease.Err], it checks the time.
func (s *LeaseSet) Err() error {
	for _, l := range s.leases {
		if err := l.Err(); err != nil {
			s.cancel(err)
			break
		}
	}
	return context.Cause(s.ctx)
}

// Release calls [Lease.Release] for every lease, even if some fail. After an error, you may call it again.
func (s *LeaseSet) Release(ctx context.Context) error {
	if s.isParentOf(ctx) {
		// Detach ctx, so that the release does not cancel its own requests.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
	}
	if s.Err() == nil {
		s.cancel(ErrReleased)
	}
	var unanswered atomic.Bool
	return s.each(func(l *Lease) error {
		// Lease.Release makes one last attempt even if ctx is done. In an outage, those attempts would add up to a
		// long delay. So once a release has got no answer, the others only stop renewing, and send nothing.
		if ctx.Err() != nil && unanswered.Load() {
			return l.Release(call.Abandoned()) // a special cancelled context, under which nothing is sent
		}
		err := l.Release(ctx)
		if errors.Is(err, ErrUnknown) || errors.Is(err, ErrUnavailable) {
			unanswered.Store(true)
		}
		return err
	})
}

// isParentOf reports whether ctx is derived from the context of this set, or of one of its leases.
func (s *LeaseSet) isParentOf(ctx context.Context) bool {
	l, _ := ctx.Value(leaseInContext{}).(*Lease)
	return ctx.Value(leaseSetInContext{}) == s || slices.Contains(s.leases, l)
}

// each calls f for all leases, up to releasesAtOnce concurrently, and joins the errors.
func (s *LeaseSet) each(f func(*Lease) error) error {
	errs := make([]error, len(s.leases))
	semaphore := make(chan struct{}, releasesAtOnce)
	var running sync.WaitGroup
	for i, l := range s.leases {
		semaphore <- struct{}{}
		running.Go(func() {
			errs[i] = f(l)
			<-semaphore
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// leaseSetInContext is the context key for the *LeaseSet whose context this is.
type leaseSetInContext struct{}

// A leaseSetContext is the context of a LeaseSet. Its Err method checks the deadlines of the leases,
// so a process that was paused sees a loss before any timer has fired.
type leaseSetContext struct {
	context.Context
	set *LeaseSet
}

func (c leaseSetContext) Err() error {
	if c.Context.Err() == nil {
		_ = c.set.Err() // cancels the context if a lease has ended
	}
	return c.Context.Err()
}

func (c leaseSetContext) Value(key any) any {
	if key == (leaseSetInContext{}) {
		return c.set
	}
	return c.Context.Value(key)
}
