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

// Join is a member of a group until ctx ends. Then it leaves, and returns nil. Close the client afterwards.
// If the cluster is unavailable, Join tries to leave for five seconds, and the membership ends by its TTL.
//
// Observers see value, such as an address. It can have 4,000 bytes, less any [client.Metadata]. If it is empty,
// they see the [client.Holder] label. A member that dies stays listed for up to its [client.TTL].
// The options Wait, Slots, Take and Grace are ignored.
//
// Whenever its lease is lost, Join joins again. It returns early only with an error that no retry can cure,
// such as an invalid name, a missing permission, or [client.ErrClosed].
func Join(ctx context.Context, c *client.Client, group, value string, opts ...client.AcquireOption) error {
	err := validate(c, group)
	if err == nil {
		m := newMember(c, group, value, opts)
		err = m.run(client.WithIdempotencyKey(ctx, "")) // a key of the caller's is for one call, and Join makes many
	}
	if err != nil {
		return fmt.Errorf("join the group %s: %w", group, err)
	}
	return nil
}

// A member is one call of Join.
//
// In an outage the client gives its lease up, but the cluster's clock stands, so the cluster still lists it.
// The member therefore releases a lost lease only once it has the next one, and is never missing in between.
type member struct {
	client   *client.Client
	name     string // of the lease
	opts     []client.AcquireOption
	failures failureLog

	latest *client.Lease // nil before the first
	former *client.Lease // nil once it is released
}

func newMember(c *client.Client, group, value string, opts []client.AcquireOption) *member {
	metadata := map[string]string{idKey: rand.Text()}
	if value != "" {
		metadata[valueKey] = value
	}
	// One member's grace would keep all others from joining.
	fixed := []client.AcquireOption{client.Wait(0), client.Slots(slots), client.Take(1), client.Grace(0), client.Metadata(metadata)}
	return &member{client: c, name: leaseOf(group), opts: slices.Concat(opts, fixed)}
}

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

// acquire tries until it has a lease, ctx ends, or an error is final.
func (m *member) acquire(ctx context.Context) (l *client.Lease, err error) {
	loop := requestLoop()
	loop.Until(ctx, func() bool {
		// A wait needs a connection of its own. After an outage, a whole group would pay for those TLS handshakes.
		l, err = m.client.Acquire(ctx, m.name, m.opts...)
		if errors.Is(err, client.ErrHeld) || errors.Is(err, client.ErrSlots) || errors.Is(err, client.ErrLost) {
			// The error names a holder, also if it is a waiter that blocks the queue.
			m.failures.warn(ctx, "waiting for a place in the group: it may be full or blocked, or a waiter may have asked for another number of slots than 1000", m.name, err)
			l, err = m.client.Acquire(ctx, m.name, append(slices.Clone(m.opts), client.Wait(client.Forever))...)
		}
		// An endless wait returns ErrLost only if the client's margin leaves nothing of the TTL.
		if errors.Is(err, client.ErrLost) && !errors.Is(err, client.ErrClosed) {
			err = fmt.Errorf("the client's margin must be shorter than the TTL: %w", err)
			return true
		}
		if err == nil || permanent(err) || errors.Is(err, client.ErrClosed) {
			return true
		}
		m.failures.warn(ctx, "joining the group failed, trying again", m.name, err)
		return false
	})
	return l, err
}

// stay releases the former lease, and returns when the latest is lost or ctx ends.
func (m *member) stay(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.latest.Context(), cancel)()
	if m.former != nil && m.former.Release(ctx) == nil {
		m.former = nil
	}
	<-ctx.Done()
}

func (m *member) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), call.CleanupTimeout)
	defer cancel()
	for _, l := range []*client.Lease{m.former, m.latest} {
		if l != nil {
			_ = l.Release(ctx) // at worst, it ends by its TTL
		}
	}
}
