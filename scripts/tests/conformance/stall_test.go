//go:build conformance && linux

package conformance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
)

// stall is a delay that can make a client give up an attempt, which it does after a second or two.
const stall = 750 * time.Millisecond

// A stallWatcher tells whether the machine has stalled.
type stallWatcher interface {
	// watch returns a function that says whether there was a stall since the call of watch.
	watch() (hasStalled func() bool)
}

// stallMeter times renewals of its own, at a cluster that no case harms.
type stallMeter struct {
	began  atomic.Pointer[time.Time] // of the round under way
	stalls atomic.Int64
}

func (s *scene) meterStalls() *stallMeter {
	const pause = 100 * time.Millisecond
	m, name := new(stallMeter), s.name("meter")
	token := s.take(name)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			began := time.Now()
			m.began.Store(&began)
			time.Sleep(pause)
			s.observer.RenewMany(ctx, []client.Renewal{{Name: name, Token: token}})
			if time.Since(began) > stall {
				m.stalls.Add(1)
			}
		}
	})
	s.Cleanup(func() { cancel(); running.Wait() })
	return m
}

func (m *stallMeter) watch() func() bool {
	before := m.stalls.Load()
	return func() bool {
		began := m.began.Load()
		return m.stalls.Load() > before || began != nil && time.Since(*began) > stall
	}
}
