package partition

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"fencepost/client"
)

// ErrLayout is the error of a worker whose partition count or assignment algorithm differs from its group's.
// With two different counts, the same item could belong to two partitions, and so to two holders. See [SetCount].
var ErrLayout = errors.New("the worker does not match its group")

// A group gives access to the leases and the key that its workers share in the cluster.
type group struct {
	client *client.Client
	name   string
	count  int // the number of partitions
}

func (g group) membersLease() string        { return g.name + "/members" }
func (g group) layoutKey() string           { return g.name + "/layout" }
func (g group) partitionsPrefix() string    { return g.name + "/partitions/" }
func (g group) partitionLease(i int) string { return g.partitionsPrefix() + strconv.Itoa(i) }

func (g group) validate() error {
	switch {
	case g.client == nil:
		return errors.New("the client must not be nil")
	case g.name == "":
		return errors.New("the group's name must not be empty")
	case g.count < 1 || g.count > MaxCount:
		return fmt.Errorf("the count must be from 1 to %d, not %d", MaxCount, g.count)
	}
	return nil
}

// A layout is what all workers of a group must agree on. The first worker stores it in the key GROUP/layout,
// which belongs to the members' lease.
type layout struct {
	Partitions int `json:"partitions"`
	Algorithm  int `json:"algorithm"`
}

// layout returns this worker's layout. The constant algorithm is the version of this package's assignment algorithm.
func (g group) layout() layout { return layout{g.count, algorithm} }

// checkLayout returns ErrLayout if the stored layout differs from this worker's, and client.ErrNotFound if no layout
// is stored.
func (g group) checkLayout(ctx context.Context) error {
	const advice = "to change the group, stop all its workers and call partition.SetCount"
	key, err := g.client.Get(ctx, g.layoutKey())
	if err != nil {
		return err
	}
	var stored layout
	switch err := json.Unmarshal(key.Value, &stored); {
	// The value is not a layout, or the key is not owned by the members' lease.
	case err != nil || stored.Partitions == 0 || key.Lease != g.membersLease():
		return fmt.Errorf("%w: the key %s was not written by this package; use another group name", ErrLayout, key.Key)
	case stored.Partitions != g.count:
		return fmt.Errorf("%w: the group has %d partitions, not %d; %s", ErrLayout, stored.Partitions, g.count, advice)
	case stored.Algorithm != algorithm:
		return fmt.Errorf("%w: the group uses version %d of the assignment algorithm, not %d; %s", ErrLayout, stored.Algorithm, algorithm, advice)
	}
	return nil
}

// agreeOnLayout checks the stored layout, or stores this worker's if there is none. member is the worker's slot in the
// members' lease. The layout can't change while that slot is held, because SetCount needs all slots.
func (g group) agreeOnLayout(ctx context.Context, member *client.Lease) error {
	if err := g.checkLayout(ctx); !errors.Is(err, client.ErrNotFound) {
		return err
	}
	err := g.putLayout(ctx, member.Guard(client.Held).IfAbsent())
	if errors.Is(err, client.ErrMismatch) { // another worker was faster
		return g.checkLayout(ctx)
	}
	return err
}

func (g group) putLayout(ctx context.Context, w client.Write) error {
	value, err := json.Marshal(g.layout())
	if err != nil {
		return err
	}
	w.ContentType = "application/json"
	_, err = g.client.Put(ctx, g.layoutKey(), value, w)
	return err
}

// SetCount changes the number of a group's partitions, and sets its assignment algorithm to this
// package's. It returns client.ErrHeld while any worker is a member, or any partition is held.
// SetCount does not touch the checkpoints that your workers have saved. If items now belong to other partitions,
// convert the checkpoints before you start the workers.
func SetCount(ctx context.Context, c *client.Client, name string, count int) error {
	g := group{c, name, count}
	err := g.validate()
	if err == nil {
		// Taking all slots of the members' lease proves that no worker is a member, and keeps workers from joining.
		// The empty idempotency key hides the application's, which is for one call only.
		err = c.Do(client.WithIdempotencyKey(ctx, ""), g.membersLease(), func(ctx context.Context, l *client.Lease) error {
			if err := g.checkIdle(ctx); err != nil {
				return err
			}
			return g.putLayout(ctx, l.Guard(client.Held))
		}, client.Slots(MaxWorkers), client.Take(MaxWorkers))
	}
	switch {
	case errors.Is(err, client.ErrHeld):
		return fmt.Errorf("set the count of %s: stop all its workers first: %w", name, err)
	case err != nil:
		return fmt.Errorf("set the count of %s: %w", name, err)
	}
	return nil
}

// checkIdle returns client.ErrHeld if any partition is held, as by a worker that has left the group but is still
// finishing its work.
func (g group) checkIdle(ctx context.Context) error {
	page := client.Page{Prefix: g.partitionsPrefix(), Limit: 1000}
	for {
		list, err := g.client.ListLeases(ctx, page)
		if err != nil {
			return err
		}
		for _, l := range list.Leases {
			if l.Held {
				return fmt.Errorf("%w: %s, by %s", client.ErrHeld, l.Name, l.Holder)
			}
		}
		if list.Next == "" {
			return nil
		}
		page.After = list.Next
	}
}
