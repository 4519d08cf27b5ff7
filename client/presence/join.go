package presence

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"fencepost/client"
	"fencepost/client/internal/call"
)

// Join makes the caller a member of a group, and blocks until ctx ends. Then it leaves the group, and returns nil.
// Close the client only afterwards.
// If the cluster is unavailable then, Join tries for five seconds to leave. If that fails, the membership ends by its TTL.
//
// Callers of [Watch] see value, such as an address. It can have 4,000 bytes, less any [client.Metadata].
// If it is empty, they see the [client.Holder] label. A member that dies stays listed for up to its [client.TTL].
// The options Wait, Slots, Take and Grace are ignored.
//
// Whenever its lease is lost, Join joins again. It returns early only with an error that no retry can cure,
// such as an invalid name, a missing permission, or [client.ErrClosed].
func Join(ctx context.Context, c *client.Client, group, value string, opts ...client.AcquireOption) error {
	err := validate(c, group)
	if err == nil {
		m := newMember(c, group, value, opts)
		err = m.run(client.WithIdempotencyKey(ctx, "")) // an idempotency key is for one call, and Join makes many
	}
	if err != nil {
		return fmt.Errorf("join the group %s: %w", group, err)
	}
	return nil
}

// A member is the state of one call of Join.
//
// In a long outage, the client counts the member's lease as lost. But the cluster's clock stops during the outage, so
// afterwards the cluster still lists that lease. The member therefore releases a lost lease only after it has acquired
// the next one, and so is never missing from the list.
type member struct {
	client   *client.Client
	name     string // the name of the group's lease
	opts     []client.AcquireOption
	failures failureLog

	latest *client.Lease // the newest lease; nil before the first grant
	former *client.Lease // the lost lease before latest; nil if there is none, or once it is released
}

func newMember(c *client.Client, group, value string, opts []client.AcquireOption) *member {
	// The random id is the same in all leases of this member, so that Watch lists it once even while it holds two.
	metadata := map[string]string{idKey: rand.Text()}
	if value != "" {
		metadata[valueKey] = value
	}
	// These options override the caller's. Grace must be 0, because one member's grace would keep all others from joining.
	fixed := []client.AcquireOption{client.Wait(0), client.Slots(slots), client.Take(1), client.Grace(0), client.Metadata(metadata)}
	return &member{client: c, name: leaseOf(group), opts: slices.Concat(opts, fixed)}
}

// run holds a slot of the group's lease, and acquires a new one after each loss.
// It leaves the group and returns when ctx is done, or after an error that no retry can fix.
func (m *member) run(ctx context.Context) error {
	defer m.leave(ctx)
	for {
		l, err := m.acquire(ctx)
		if l != nil {
			m.former, m.latest = m.latest, l
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		m.stay(ctx)
	}
}

// acquire tries to acquire a slot until it succeeds, ctx is done, or it gets an error that no retry can fix.
func (m *member) acquire(ctx context.Context) (l *client.Lease, err error) {
	loop := requestLoop()
	loop.RepeatUntil(ctx, func() bool {
		// First try without waiting. A waiting acquire needs a connection of its own, so after an outage every member
		// of the group would make an extra TLS handshake.
		l, err = m.client.Acquire(ctx, m.name, m.opts...)
		// No slot was available, the lease is held with another number of slots, or the grant came too late. So queue for it.
		if errors.Is(err, client.ErrHeld) || errors.Is(err, client.ErrSlots) || errors.Is(err, client.ErrLost) {
			// err names a holder whatever the cause is, so the message lists the possible causes: all slots are taken,
			// the name is blocked for a while after a restore, or the first waiter can't be served, and delays the rest.
			m.failures.warn(ctx, "waiting for a place in the group: it may be full or blocked, or a waiter may have asked for another number of slots than 1000", m.name, err)
			l, err = m.client.Acquire(ctx, m.name, append(slices.Clone(m.opts), client.Wait(client.Forever))...)
		}
		// An acquire that waits forever returns ErrLost only if the client's margin (client.WithMargin) is at least the TTL.
		if errors.Is(err, client.ErrLost) && !errors.Is(err, client.ErrClosed) {
			err = fmt.Errorf("the client's margin must be shorter than the TTL: %w", err)
			return true
		}
		if err == nil || isPermanent(err) || errors.Is(err, client.ErrClosed) {
			return true
		}
		m.failures.warn(ctx, "joining the group failed, trying again", m.name, err)
		return false
	})
	return l, err
}

// stay releases the former lease, and then blocks until the latest lease is lost, or ctx is done.
func (m *member) stay(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.latest.Context(), cancel)() // the loss of the latest lease cancels ctx
	if m.former != nil && m.former.Release(ctx) == nil {
		m.former = nil
	}
	<-ctx.Done()
}

// leave releases the member's leases, even if ctx is done.
func (m *member) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), call.CleanupTimeout)
	defer cancel()
	for _, l := range []*client.Lease{m.former, m.latest} {
		if l != nil {
			_ = l.Release(ctx) // at worst, it ends by its TTL
		}
	}
}
