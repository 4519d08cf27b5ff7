package load

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// In these works, one caller writes a key, and each of the turn's clients mirrors it. They need a [Mirrorer].
const (
	MirroredWrite Work = "write at full speed"
	Delivery      Work = "ten writes a second" // its latency lasts from a write's start until all mirrors have the value
)

const (
	mirroredPrefix = "mirrored/"
	mirroredKey    = mirroredPrefix + "key"
	deliveryPace   = 100 * time.Millisecond
	// warmUpDeliveries is how many writes go to new mirrors before they are measured.
	warmUpDeliveries = 5
)

// A Mirrorer is a service whose clients can keep a live copy of a prefix.
type Mirrorer interface {
	// Addresses returns where clients reach each node.
	Addresses() []string
	// Mirror follows the prefix with a new client of that address, until ctx ends or the mirror fails.
	// It calls onValue with the key's present value, and then with later ones. It may skip values.
	Mirror(ctx context.Context, address, prefix, key string, onValue func([]byte)) error
}

// Mirrored reports whether this turn's clients are mirrors.
func (t Turn) Mirrored() bool { return t.Work == MirroredWrite || t.Work == Delivery }

// An audience is a number of mirrors of one key, with its writer.
type audience struct {
	writer  Lock
	awaited atomic.Pointer[delivery]
	latest  [][]byte // each mirror's value; only that mirror uses it until it has ended
	mirrors sync.WaitGroup
}

// A delivery is a value on its way to all mirrors.
type delivery struct {
	value    []byte
	missing  atomic.Int64   // how many mirrors don't have it yet
	complete chan time.Time // gets the time at which the last mirror has it
}

// measureMirrors fails unless every mirror ends with the last value that was written.
func measureMirrors(ctx context.Context, service Service, leader string, turn Turn) (result Result, err error) {
	client, err := service.Connect(ctx, leader)
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	lock, err := acquireForKeys(ctx, client, "mirror-writer")
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, lock.Release(ctx)) }()
	a := &audience{writer: lock, latest: make([][]byte, turn.Clients)}
	mirroring, stop := context.WithCancelCause(ctx)
	err = a.start(mirroring, service.(Mirrorer), stop)
	if err == nil {
		result, err = a.measure(mirroring, turn, service.PIDs())
	}
	stop(nil)
	a.mirrors.Wait()
	if err != nil {
		return result, err
	}
	for i, value := range a.latest {
		if !bytes.Equal(value, a.awaited.Load().value) {
			return result, fmt.Errorf("mirror %d did not end with the last value", i)
		}
	}
	return result, nil
}

// start spreads the mirrors evenly over the nodes, and waits until each has a value. A mirror that ends calls fail.
func (a *audience) start(ctx context.Context, service Mirrorer, fail context.CancelCauseFunc) error {
	if err := a.writer.Write(ctx, mirroredKey, randomValue(valueBytes)); err != nil {
		return err
	}
	addresses := service.Addresses()
	return inParallel(len(a.latest), func(i int) error {
		begun := make(chan struct{})
		begin := sync.OnceFunc(func() { close(begun) })
		a.mirrors.Go(func() {
			err := service.Mirror(ctx, addresses[i%len(addresses)], mirroredPrefix, mirroredKey, func(value []byte) {
				a.receive(i, value)
				begin()
			})
			fail(fmt.Errorf("mirror %d has ended: %w", i, err))
		})
		return await(ctx, begun)
	})
}

func (a *audience) receive(mirror int, value []byte) {
	d := a.awaited.Load()
	arrived := d != nil && bytes.Equal(value, d.value) && !bytes.Equal(value, a.latest[mirror])
	a.latest[mirror] = value
	if arrived && d.missing.Add(-1) == 0 {
		d.complete <- time.Now()
	}
}

// measure ends with a delivery also at full speed, so that the processor time includes what the servers have put off.
func (a *audience) measure(ctx context.Context, turn Turn, servers []int) (Result, error) {
	for range warmUpDeliveries {
		if _, err := a.deliver(ctx); err != nil {
			return Result{}, err
		}
	}
	meter, err := startMeter(servers)
	if err != nil {
		return Result{}, err
	}
	write := a.deliver
	if turn.Work == MirroredWrite {
		write = a.write
	}
	var latencies []time.Duration
	pace := time.Tick(deliveryPace)
	for end := time.Now().Add(turn.Duration); ; {
		if turn.Work == Delivery {
			<-pace
		}
		isLast := !time.Now().Before(end)
		if isLast {
			write = a.deliver
		}
		latency, err := write(ctx)
		if err != nil {
			return Result{}, err
		}
		latencies = append(latencies, latency)
		if isLast {
			used, err := meter.read()
			return summarize(latencies, used), err
		}
	}
}

// write writes a new value, and returns how long the writer has waited.
func (a *audience) write(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	err := a.writer.Write(ctx, mirroredKey, randomValue(valueBytes))
	return time.Since(began), err
}

// deliver writes a new value, and returns how long it took until all mirrors had it.
func (a *audience) deliver(ctx context.Context) (time.Duration, error) {
	d := &delivery{value: randomValue(valueBytes), complete: make(chan time.Time, 1)}
	d.missing.Store(int64(len(a.latest)))
	a.awaited.Store(d)
	began := time.Now()
	if err := a.writer.Write(ctx, mirroredKey, d.value); err != nil {
		return 0, err
	}
	select {
	case completed := <-d.complete:
		return completed.Sub(began), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("%d mirrors lack the last value: %w", d.missing.Load(), context.Cause(ctx))
	}
}
