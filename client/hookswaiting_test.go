package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func TestWaitingIsCalledOnceForAnAcquireThatQueues(t *testing.T) {
	for _, key := range []string{"", "my-key"} {
		bubble.Test(t, func(t *testing.T) {
			_, nodes := newCluster(t)
			var hooks told
			c, net := connect(t, nodes, WithHooks(Hooks{
				Waiting:  func(name string) { hooks.add("%s waiting", name) },
				Acquired: func(l *Lease) { hooks.add("%s acquired after %s", l.Name(), l.Waited()) },
			}))
			net.set(slow(time.Second))
			mustAcquire(t, c, "free", Wait(time.Hour))
			net.set(nil)

			holder, _ := connect(t, nodes)
			held := mustAcquire(t, holder, "held")
			if _, err := c.Acquire(t.Context(), "held"); !errors.Is(err, ErrHeld) {
				t.Fatalf("got %v", err)
			}
			time.AfterFunc(time.Minute, func() {
				if got := hooks.all(); key == "" && got != "free acquired after 1s\nheld waiting" {
					t.Errorf("during the wait, got\n%s", got)
				}
				held.Release(context.Background())
			})
			if _, err := c.Acquire(WithIdempotencyKey(t.Context(), key), "held", Wait(Forever)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if got, want := hooks.all(), "free acquired after 1s\nheld waiting\nheld acquired after 1m0s"; got != want {
				t.Errorf("with key %q, got\n%s\nwant\n%s", key, got, want)
			}
		})
	}
}

func TestAWaitingHookLosesNoAnswerAndLengthensNoWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, net := connect(t, nodes, WithHooks(Hooks{Waiting: func(string) {}}))
		net.set(only("/acquire", answerLost), "n1")
		mustAcquire(t, c, "a", Wait(time.Minute))
		began := time.Now()
		_, err := c.Acquire(t.Context(), "a", Wait(5*time.Second))
		if took := time.Since(began); !errors.Is(err, ErrHeld) || took.Round(time.Second) != 5*time.Second {
			t.Errorf("got %v after %s", err, took)
		}
		if held, waiters := cluster.Held(); held != 1 || waiters != 0 {
			t.Errorf("%d are held, and %d wait", held, waiters)
		}
	})
}

func TestAWaitingHookQueuesBehindOtherSlots(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		var hooks told
		c, _ := connect(t, nodes, WithHooks(Hooks{Waiting: func(name string) { hooks.add("%s waiting", name) }}))
		held := mustAcquire(t, c, "a", Slots(2))
		if _, err := c.Acquire(t.Context(), "a", Slots(3)); !errors.Is(err, ErrSlots) {
			t.Fatalf("without a wait, got %v", err)
		}
		time.AfterFunc(time.Minute, func() { held.Release(context.Background()) })
		mustAcquire(t, c, "a", Slots(3), Wait(Forever))
		if got := hooks.all(); got != "a waiting" {
			t.Errorf("told %q", got)
		}
	})
}
