package partition

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"fencepost/client"
)

// ErrLayout refuses a worker whose count or assignment algorithm differs from its group's.
// With two counts, one item could be under two leases. See [SetCount].
var ErrLayout = errors.New("the worker does not match its group")

// group names what the workers share in the cluster.
type group struct {
	client *client.Client
	name   string
	count  int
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

// layout is what all workers must agree on. The first one stores it, in a key of the members' lease.
type layout struct {
	Partitions int `json:"partitions"`
	Algorithm  int `json:"algorithm"`
}

func (g group) layout() layout { return layout{g.count, algorithm} }

// checkLayout compares the stored layout with ours. Without one, the error is client.ErrNotFound.
func (g group) checkLayout(ctx context.Context) error {
	const advice = "to change the group, stop all its workers and call partition.SetCount"
	key, err := g.client.Get(ctx, g.layoutKey())
	if err != nil {
		return err
	}
	var stored layout
	switch err := json.Unmarshal(key.Value, &stored); {
	case err != nil || stored.Partitions == 0 || key.Lease != g.membersLease():
		return fmt.Errorf("%w: the key %s was not written by this package; use another group name", ErrLayout, key.Key)
	case stored.Partitions != g.count:
		return fmt.Errorf("%w: the group has %d partitions, not %d; %s", ErrLayout, stored.Partitions, g.count, advice)
	case stored.Algorithm != algorithm:
		return fmt.Errorf("%w: the group uses version %d of the assignment algorithm, not %d; %s", ErrLayout, stored.Algorithm, algorithm, advice)
	}
	return nil
}

// agreeOnLayout checks the layout, or stores the first. It can't change while member is held.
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
// package's. While a worker or one of its partitions is live, the error is client.ErrHeld.
// Checkpoints stay as they are: if items now belong to other partitions, convert them before
// you start the workers.
func SetCount(ctx context.Context, c *client.Client, name string, count int) error {
	g := group{c, name, count}
	err := g.validate()
	if err == nil {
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

// checkIdle fails if a partition is held, as by a worker that has left the group and still finishes.
func (g group) checkIdle(ctx context.Context) error {
	for page := (client.Page{Prefix: g.partitionsPrefix(), Limit: 1000}); ; {
		list, err := g.client.ListLeases(ctx, page)
		if err != nil {
			return err
		}
		for _, l := range list.Leases {
			if l.Held {
				return fmt.Errorf("%w: %s, by %s", client.ErrHeld, l.Name, l.Holder)
			}
		}
		if page.After = list.Next; page.After == "" {
			return nil
		}
	}
}
