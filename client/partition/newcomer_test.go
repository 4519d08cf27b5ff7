package partition

import (
	"context"
	"testing"
	"time"

	"fencepost/client"
)

// crash ends a worker without a word to the cluster.
func (k *testWorker) crash() {
	k.cut("/")
	k.client.Close()
	k.cancel()
}

// runningOn returns how many calls of these workers are under way.
func (o *owners) runningOn(workers ...*testWorker) (count int) {
	o.locked(func() {
		for _, k := range o.calls {
			for _, wanted := range workers {
				if k == wanted {
					count++
				}
			}
		}
	})
	return count
}

func TestAWorkerInACrashLoopCostsOnlyItsOwnShare(t *testing.T) {
	for _, life := range []time.Duration{500 * time.Millisecond, 2 * time.Second, 5 * time.Second} {
		t.Run(life.String(), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				const count, step = 24, 100 * time.Millisecond
				a, b := w.start(count, idle), w.start(count, idle)
				w.wantEven(time.Second, count, a, b)
				samples, short := 0, 0
				for range 40 * time.Second / life {
					crashing := w.start(count, idle)
					for range life / step {
						sleep(step)
						samples++
						if w.owners.runningOn(a, b) < 16 {
							short++
						}
					}
					crashing.crash()
				}
				if short > samples/20 { // partitions that move are interrupted for a moment
					t.Errorf("the healthy workers ran fewer than 16 partitions in %d of %d samples", short, samples)
				}
				w.wantEven(15*time.Second, count, a, b)
			})
		})
	}
}

// A worker of 0.2.0 renews its membership only as the client does.
func TestAStartingWorkerWaitsForOneRenewalOfAnOlderWorker(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, _ := w.connect()
		if _, err := c.Acquire(context.Background(), "g/members", client.Slots(MaxWorkers)); err != nil {
			t.Fatal(err)
		}
		a := w.start(24, idle)
		sleep(6 * time.Second)
		if got := w.owners.runningOn(a); got != 12 {
			t.Errorf("it runs %d partitions, want 12", got)
		}
	})
}
