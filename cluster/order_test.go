package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
)

func TestP12_AnAcquireThatIsPlacedIsNotOvertaken(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustAcquire("db", time.Hour)
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		var sent, queued []string
		for i := range 50 {
			key, placed := fmt.Sprint("w", i), make(chan struct{})
			sent = append(sent, key)
			go l.askWith(ctx, "db", key, time.Hour, time.Hour, AcquireOptions{Placed: sync.OnceFunc(func() { close(placed) })})
			select {
			case <-placed:
			case <-time.After(time.Minute):
				t.Fatal("an acquire was never placed")
			}
		}
		l.untilQueued("db", len(sent))
		l.machine.View(func(s *fsm.State) {
			s.AllWaiters(func(w *fsm.Waiter) bool { queued = append(queued, w.Acquire.Holder); return true })
		})
		if !slices.Equal(queued, sent) {
			t.Errorf("the queue is %v", queued)
		}
	})
}

func TestAnAcquireThatQueuesAtTheGateLetsTheNextQueueToo(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		empty := l.fill()
		defer empty()
		placed := make(chan struct{}, 2)
		go l.askWith(t.Context(), "db", "w", time.Hour, time.Hour, AcquireOptions{Placed: func() { placed <- struct{}{} }})
		if synctest.Wait(); len(placed) == 0 {
			t.Error("it holds the next one back")
		}
	})
}
