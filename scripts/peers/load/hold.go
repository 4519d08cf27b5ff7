package load

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
)

// Hold is the work of clients that only keep a lock alive. It needs a [Keeper].
const Hold Work = "hold"

// HoldTTL is that of their locks.
const HoldTTL = 10 * time.Second

// A Keeper is a service whose clients renew their locks in the background.
type Keeper interface {
	// Keep takes a lock with a new client of all nodes. end closes that, and fails if the lock was lost.
	Keep(ctx context.Context, name string) (end func() error, err error)
}

// measureHolding starts the holders evenly over the turn's duration, so that their renewals are spread.
// They get one and a half times that to open their spare connections.
func measureHolding(ctx context.Context, service Service, turn Turn) (result Result, err error) {
	ends := make(chan func() error, turn.Clients)
	defer func() { err = errors.Join(err, inParallel(len(ends), func(int) error { return (<-ends)() })) }()
	var starting errgroup.Group
	for i := range turn.Clients {
		starting.Go(func() error {
			delay := turn.Duration * time.Duration(i) / time.Duration(turn.Clients)
			if err := await(ctx, time.After(delay)); err != nil {
				return err
			}
			end, err := service.(Keeper).Keep(ctx, "held-"+rand.Text())
			if err == nil {
				ends <- end
			}
			return err
		})
	}
	if err := starting.Wait(); err != nil {
		return result, err
	}
	if err := await(ctx, time.After(turn.Duration*3/2)); err != nil {
		return result, err
	}
	meter, err := startMeter(service.PIDs())
	if err != nil {
		return result, err
	}
	if err := await(ctx, time.After(turn.Duration)); err != nil {
		return result, err
	}
	used, err := meter.read()
	return Result{ServerCores: float64(used.serverCPU) / float64(used.elapsed)}, err
}
