package load

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// spareTime is how much longer than its duration a turn may take before it counts as hung.
const spareTime = 5 * time.Minute

// A Turn describes one measurement.
type Turn struct {
	Work      Work
	Callers   int
	Clients   int           // the callers share them evenly, unless they are mirrors
	Arrivals  float64       // operations a second that arrive independently; 0: each caller repeats without a pause
	RoundTrip time.Duration // between the nodes; without arrivals, callers then pause for up to four of them before each operation
	Duration  time.Duration // of the part that is measured
	Loss      float64       // the probability that a packet between the nodes is lost, in an open loop
}

// OpenLoop reports whether this turn loads distant nodes. It then needs a [Network], and its work must be [LargeWrite].
func (t Turn) OpenLoop() bool { return t.RoundTrip > 0 && t.Arrivals > 0 }

// A Result holds the figures of one turn.
type Result struct {
	PerSecond   float64
	Median, P99 time.Duration // latency
	ServerCPU   time.Duration // of all servers together, for one operation
	ClientCPU   time.Duration // of this process, for one operation
	ServerCores float64       // of all servers together; only for Hold, which has no other figure

	// Only an open loop has these.
	RoundTrips    float64 // the median latency
	Amplification float64 // the bytes that a follower received, divided by those of the values
	Loss          float64 // the share of the packets that were lost
	Failures      int
	FirstFailure  error
}

// Run connects new clients, measures one turn, and closes them. It fails if any operation fails,
// because the figures could then not be compared. An open loop may overload a service, so it counts failures instead.
func Run(ctx context.Context, service Service, turn Turn) (result Result, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// A deadline in the context would replace the clients' default timeouts.
	watchdog := time.AfterFunc(turn.Duration+spareTime, func() { cancel(errors.New("the turn timed out")) })
	defer watchdog.Stop()

	leader, err := service.Leader(ctx)
	if err != nil {
		return Result{}, err
	}
	if turn.Work == Hold {
		return measureHolding(ctx, service, turn)
	}
	if turn.Mirrored() {
		return measureMirrors(ctx, service, leader, turn)
	}
	clients, err := createAll(turn.Clients, func(int) (Client, error) { return service.Connect(ctx, leader) })
	defer func() { err = errors.Join(err, forAll(clients, Client.Close)) }()
	if err != nil {
		return Result{}, fmt.Errorf("connecting: %w", err)
	}
	callers, err := createAll(turn.Callers, func(i int) (*caller, error) {
		if turn.Work == HandOff {
			return newRivals(ctx, clients, turn.RoundTrip)
		}
		return newCaller(ctx, turn.Work, clients[i%len(clients)], i)
	})
	if err != nil {
		return Result{}, fmt.Errorf("preparing the callers: %w", err)
	}
	if turn.OpenLoop() {
		result, err = measureOnNetwork(ctx, callers, turn, service.(Network), leader)
	} else {
		result, err = measure(ctx, callers, turn, service.PIDs())
	}
	if err != nil {
		return Result{}, err
	}
	return result, forAll(callers, func(c *caller) error {
		if c.held == nil {
			return nil
		}
		return c.held.Release(ctx)
	})
}

// createAll returns the values that were created, even if others failed.
func createAll[T any](count int, create func(i int) (T, error)) ([]T, error) {
	var mu sync.Mutex // guards created
	var created []T
	err := inParallel(count, func(i int) error {
		value, err := create(i)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		created = append(created, value)
		return nil
	})
	return created, err
}

func forAll[T any](values []T, do func(T) error) error {
	return inParallel(len(values), func(i int) error { return do(values[i]) })
}

// inParallel returns the first error. It limits the calls at once, so that connecting doesn't overflow a server's backlog.
func inParallel(count int, do func(i int) error) error {
	var group errgroup.Group
	group.SetLimit(16)
	for i := range count {
		group.Go(func() error { return do(i) })
	}
	return group.Wait()
}
