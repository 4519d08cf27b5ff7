// Package partition spreads numbered partitions evenly over the workers of a group. Each
// partition is a lease, so storage can refuse the writes of its former owner.
//
//	err := partition.Run(ctx, c, "orders", 256, func(ctx context.Context, p *partition.Partition) error {
//		for {
//			select {
//			case <-ctx.Done(): // lost: stop at once
//				return context.Cause(ctx)
//			case <-p.Finishing(): // please finish: the lease is still held
//				return checkpoint(ctx, p)
//			case item := <-items[p.Index()]:
//				process(ctx, p, item)
//			}
//		}
//	})
//
// A worker is one call of [Run]. There is no coordinator. Each worker holds a slot of the members' lease,
// GROUP/members, which makes it a member. From the list of members, all workers compute the same assignment of
// partitions to members. The partitions that are assigned to a worker are its share.
//
// Partition N has the lease GROUP/partitions/N. A worker queues for the leases of its share. When a partition leaves
// its share, it lets the work finish, and releases the lease. If workers disagree about the members, work is only
// delayed, because a partition's lease never has two holders.
//
// The group's layout is its number of partitions and the version of the assignment algorithm. It is stored in the
// key GROUP/layout, and all workers must agree on it.
package partition

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"fencepost/client"
)

const (
	// MaxCount is the most partitions that a group can have.
	MaxCount = 100_000
	// MaxWorkers is the most workers that share a group's partitions. Further workers wait until one leaves.
	MaxWorkers = 1000
)

// ErrFinishTimeout is the cause with which the context of a [Func] is cancelled, if the Func was asked to finish,
// and did not return within the [FinishTimeout].
var ErrFinishTimeout = errors.New("the partition's function did not finish in time")

// A Partition is the lease of one partition. Write keys with its Guard method. To fence writes to your own database,
// pass it to the function Of of package fencepost/guard. [Run] releases it.
type Partition struct {
	*client.Lease
	index     int
	finishing chan struct{}
}

// Index is the partition's number, from 0 to the count minus one.
func (p *Partition) Index() int { return p.index }

// Finishing is closed when the [Func] should save its progress and return, because the partition moves to
// another worker, or this worker stops. The lease is renewed meanwhile, until the [FinishTimeout].
// A loss of the lease is signalled differently: it cancels the function's context.
func (p *Partition) Finishing() <-chan struct{} { return p.finishing }

// A Func works on one partition until p.Finishing is closed or ctx ends.
//
// ctx has the values of Run's context, but doesn't end with it. It ends when the lease is lost
// (the cause is client.ErrLost), or at the [FinishTimeout]. Then the function must return at once.
//
// If the function returns nil without having been asked to finish, it is called again after a second, with
// the same lease.
// If it returns an error or panics, that is logged and the lease is released. After a backoff of up to
// 30 seconds it is called with a new token. Other partitions are not affected.
// One Run never has two calls for the same partition at once.
type Func func(ctx context.Context, p *Partition) error

// An Option changes how a worker runs. Workers of one group may have different options.
type Option func(*settings)

type settings struct {
	ttl           time.Duration
	finishTimeout time.Duration
	holder        string
	log           *slog.Logger
}

// TTL sets the TTL of the worker's leases, which is how long its partitions stay idle if it dies.
// The default is 10 seconds.
func TTL(d time.Duration) Option { return func(s *settings) { s.ttl = d } }

// FinishTimeout is how long a function has to return after Finishing. The default is 30 seconds.
// Then its context ends. After another tenth of the TTL, the lease is released even if the function still runs.
func FinishTimeout(d time.Duration) Option { return func(s *settings) { s.finishTimeout = d } }

// Holder is the worker's label for people, as in [client.Holder]. It need not be unique.
func Holder(label string) Option { return func(s *settings) { s.holder = label } }

// Logger sets where the worker logs the failures that it retries. The default is [slog.Default].
func Logger(l *slog.Logger) Option { return func(s *settings) { s.log = l } }

// Run is one worker of the named group, which has count partitions. It calls work for each partition
// of its share, in a goroutine of its own. Shares differ by at most one; with more workers than
// partitions, some have none.
//
// When ctx ends, Run leaves the group, lets all calls finish, releases their leases, and returns nil.
// It returns only after all calls of work have returned. Close the client afterwards.
//
// While the cluster is unavailable, Run logs that and keeps trying. An error that no retry can fix
// makes it stop in the same orderly way, and return the error: [ErrLayout], an invalid name,
// a missing permission, or client.ErrClosed.
func Run(ctx context.Context, c *client.Client, name string, count int, work Func, opts ...Option) error {
	s := settings{ttl: 10 * time.Second, finishTimeout: 30 * time.Second, log: slog.Default()}
	for _, o := range opts {
		o(&s)
	}
	g := group{c, name, count}
	err := errors.Join(g.validate(), s.validate())
	if err == nil && work == nil {
		err = errors.New("the function must not be nil")
	}
	if err == nil {
		s.log = s.log.With("group", name)
		// Drop any idempotency key from ctx: it is for one call, and a worker makes many.
		err = newWorker(g, s, work).run(client.WithIdempotencyKey(ctx, ""))
	}
	if err != nil {
		return fmt.Errorf("partitions of %s: %w", name, err)
	}
	return nil
}

func (s settings) validate() error {
	switch {
	case s.ttl <= 0:
		return fmt.Errorf("the TTL must be positive, not %s", s.ttl)
	case s.finishTimeout <= 0:
		return fmt.Errorf("the finish timeout must be positive, not %s", s.finishTimeout)
	case s.log == nil:
		return errors.New("the logger must not be nil")
	}
	return nil
}

// acquireOptions returns the given options, plus the holder label and the TTL that all leases of a worker have.
func (s settings) acquireOptions(more ...client.AcquireOption) []client.AcquireOption {
	if s.holder != "" {
		more = append(more, client.Holder(s.holder))
	}
	return append(more, client.TTL(s.ttl))
}
